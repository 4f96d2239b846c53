"""Tokens and what their sessions may do, and the audit.

Modules in reading order:

- `scopes`: `verb:pattern`, and when one covers or overlaps a name or a pattern.
- `grants`: the permissions of a token's scopes, compiled once for the path of each message.
- `remote_policy`: the permissions of the clients of other nodes. `retained_readers`: which of them can read a retained value.
- `tokens`: the form of a token, its digest, lookup in constant time, and `Secret`.
- `book`: the table `tokens`, and a gateway's copy of it.
- `issuers`: who may sign tokens, and the scopes of its users. `keys`: their keys. `signed`: the verification of such a token.
- `registry`: all stored tokens, and the changes of them. `declared`: the tokens of the configuration.
- `withdrawal`: rights that were withdrawn, and what a revoked token leaves behind.
- `audit`: entries about changes, as numbered lines.
- `store`: tokens and audit on disk; the only module that accesses files.
- `operations`: the declared operations.
"""

from majula.auth.book import TOKENS, TokenBook, TokenEntry, Turned
from majula.auth.grants import ALL, Grants, denied, grants_of
from majula.auth.tokens import Secret, TokenIndex, digest_of, has_token, is_token, make_token, without_tokens

__all__ = [
    "ALL",
    "TOKENS",
    "Grants",
    "Secret",
    "TokenBook",
    "TokenEntry",
    "TokenIndex",
    "Turned",
    "denied",
    "digest_of",
    "grants_of",
    "has_token",
    "is_token",
    "make_token",
    "without_tokens",
]
