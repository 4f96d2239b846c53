"""The chat's accounts. `python accounts.py NAME` adds a user, and prints the new password."""

import hashlib
import json
import secrets
import sys
from pathlib import Path

ACCOUNTS = Path("accounts.json")


def add_user(name: str) -> str:
    """Store a user with a new random password, and return that password."""
    password = secrets.token_urlsafe(12)
    salt = secrets.token_hex(16)
    accounts = _load() | {name: [salt, _hash(password, salt)]}
    ACCOUNTS.touch(mode=0o600)
    ACCOUNTS.write_text(json.dumps(accounts))
    return password


def is_password_right(name: str, password: str) -> bool:
    salt, expected = _load().get(name, ["", ""])  # an unknown name takes as long as a wrong password
    return secrets.compare_digest(_hash(password, salt), expected)


def exists(name: str) -> bool:
    return name in _load()


def _load() -> dict[str, list[str]]:
    return json.loads(ACCOUNTS.read_text()) if ACCOUNTS.exists() else {}


def _hash(password: str, salt: str) -> str:
    return hashlib.scrypt(password.encode(), salt=salt.encode(), n=2**14, r=8, p=5).hex()


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit("usage: python accounts.py NAME")
    print("password:", add_user(sys.argv[1]))
