"""A node's identity on disk."""

from __future__ import annotations

import os
import secrets
import stat
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from random import Random

import pytest

from majula.datadir import store_file
from majula.errors import ConfigError
from majula.identity.boot_epoch import count_boot
from majula.identity.files import (
    KEY,
    REGISTER,
    REMOVED,
    init_authority,
    load_authority,
    load_certificates,
    load_identity,
    load_keys,
    load_removals,
    store_certificates,
)
from majula.identity.removals import sign_removal
from majula.identity.settings import IdentitySettings

from .people import ANN, AUTHORITY, NOW, certificate


def settings(data_dir: Path, **more: object) -> IdentitySettings:
    return IdentitySettings(node_id="ann", data_dir=str(data_dir), **more)  # type: ignore[arg-type]  # of its fields


def test_key_is_made_once_for_its_owner_only(tmp_path: Path) -> None:
    first = load_keys(tmp_path / "new", secrets.token_bytes)
    assert load_keys(tmp_path / "new", secrets.token_bytes).public == first.public
    assert stat.S_IMODE((tmp_path / "new" / KEY).stat().st_mode) == 0o600


def test_processes_that_start_at_once_get_one_key(tmp_path: Path) -> None:
    with ThreadPoolExecutor(8) as pool:
        found = list(pool.map(lambda _: load_keys(tmp_path, secrets.token_bytes).public, range(32)))
    assert len(set(found)) == 1 and set(os.listdir(tmp_path)) == {KEY, f"{KEY}.bak", "inventory"}


@pytest.mark.parametrize("mode", [0o640, 0o604, 0o620])
def test_key_that_others_can_use_is_refused(tmp_path: Path, mode: int) -> None:
    load_keys(tmp_path, secrets.token_bytes)
    (tmp_path / KEY).chmod(mode)
    with pytest.raises(ConfigError, match="chmod 600"):
        load_keys(tmp_path, secrets.token_bytes)


def test_damaged_key_is_refused_and_not_replaced(tmp_path: Path) -> None:
    (tmp_path / KEY).touch(mode=0o600)
    (tmp_path / KEY).write_bytes(b"nonsense")
    with pytest.raises(ConfigError, match="damaged"):
        load_keys(tmp_path, secrets.token_bytes)
    assert (tmp_path / KEY).read_bytes() == b"nonsense"


NOW_S = 1_800_000_000


def test_each_start_has_a_higher_number_that_fits_the_wire_whatever_the_clock_says(tmp_path: Path) -> None:
    epochs = [count_boot(tmp_path, wall_s=wall_s, random_bits=lambda _: 0) for wall_s in (0, NOW_S, NOW_S, 0, 1e12, -5, NOW_S)]
    assert epochs == sorted(set(epochs))
    assert epochs[-1] < 1 << 43


def test_start_without_the_file_has_a_higher_number_if_the_clock_is_right(tmp_path: Path) -> None:
    before = count_boot(tmp_path / "lost", wall_s=NOW_S, random_bits=lambda bits: (1 << bits) - 1)
    assert count_boot(tmp_path / "new", wall_s=NOW_S + 120, random_bits=lambda _: 0) > before


def test_starts_from_the_same_file_differ_with_a_clock_that_stands_still(tmp_path: Path) -> None:
    random = Random(1)
    assert len({count_boot(tmp_path / str(copy), wall_s=0, random_bits=random.getrandbits) for copy in range(5)}) == 5


def test_mode_is_the_token_where_nothing_else_is_there(tmp_path: Path) -> None:
    assert load_identity(settings(tmp_path, token="x"), secrets.token_bytes).mode == "token"


def test_mode_is_pinned_where_keys_are_configured(tmp_path: Path) -> None:
    assert load_identity(settings(tmp_path, pins={"bob": bytes(32)}), secrets.token_bytes).mode == "pinned"


def test_mode_is_the_authority_where_there_is_a_certificate(tmp_path: Path) -> None:
    init_authority(tmp_path, "ann", secrets.token_bytes, NOW)
    found = load_identity(settings(tmp_path, pins={"bob": bytes(32)}), secrets.token_bytes)
    assert found.mode == "authority" and found.certificate is not None


def test_authority_without_a_certificate_is_refused(tmp_path: Path) -> None:
    with pytest.raises(ConfigError, match="majula node join"):
        load_identity(settings(tmp_path, mode="authority"), secrets.token_bytes)


def test_certificate_of_another_key_is_refused(tmp_path: Path) -> None:
    store_certificates(tmp_path, certificate("ann", ANN), AUTHORITY)
    with pytest.raises(ConfigError, match="join again"):
        load_identity(settings(tmp_path), secrets.token_bytes)


def test_certificate_without_that_of_the_authority_is_refused(tmp_path: Path) -> None:
    store_certificates(tmp_path, certificate("ann", ANN), AUTHORITY)
    (tmp_path / "identity" / "authority.crt").unlink()
    with pytest.raises(ConfigError, match="missing"):
        load_certificates(tmp_path)


def test_authority_is_made_once(tmp_path: Path) -> None:
    made = init_authority(tmp_path, "ann", secrets.token_bytes, NOW)
    with pytest.raises(ConfigError, match="exists already"):
        init_authority(tmp_path, "ann", secrets.token_bytes, NOW)
    found = load_authority(tmp_path)
    assert found is not None and found.certificate == made.certificate
    assert found.register.members == made.register.members


def test_register_of_a_newer_version_is_refused(tmp_path: Path) -> None:
    init_authority(tmp_path, "ann", secrets.token_bytes, NOW)
    (tmp_path / REGISTER).write_text('{"version":2,"members":{}}')
    with pytest.raises(ConfigError, match=r"register\.json was written by a newer version of Majula"):
        load_authority(tmp_path)


def test_files_of_the_authority_are_for_its_owner_only(tmp_path: Path) -> None:
    init_authority(tmp_path, "ann", secrets.token_bytes, NOW)
    modes = {path.name: stat.S_IMODE(path.stat().st_mode) for path in tmp_path.rglob("*")}
    assert modes.pop("authority") == modes.pop("identity") == modes.pop("inventory") == 0o700
    assert set(modes.values()) == {0o600}


def test_token_stands_in_no_text_of_the_settings(tmp_path: Path) -> None:
    assert "hush" not in repr(settings(tmp_path, token="hush"))


def test_removed_keys_are_refused_from_the_start_of_each_role(tmp_path: Path) -> None:
    authority = init_authority(tmp_path, "ann", secrets.token_bytes, NOW)
    removals = load_removals(tmp_path)
    removals.add(sign_removal(authority.keys, "ab" * 32, "bob", NOW))
    store_file(tmp_path / REMOVED, removals.encode())
    assert load_identity(settings(tmp_path), secrets.token_bytes).trust.refusal("bob", b"\xab" * 32)
