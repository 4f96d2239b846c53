"""The boot epoch: the number that tells one start of a node from all others. This module loads no cryptography.

Other nodes remember sequence numbers for each epoch, so an epoch must not be used twice. No single source ensures that: the
stored number goes back when a backup is restored, and the clock may be wrong. So an epoch lies a random step above both.

If both are behind, the epoch is lower than the last one. The router then continues above its former announcements
(`majula.routing.announcer`), and other nodes accept the epoch that their forwarding table names, whether higher or lower.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from majula.datadir import load_file, store_file
from majula.errors import ConfigError
from majula.storage import DISK_FAULTS

BOOT_EPOCH = "boot_epoch"

# Epochs have 43 bits on the wire. A clock beyond 2109 is ignored, which leaves room for 67 million starts.
_LATEST_MS = 1 << 42
_STEP_BITS = 16


def count_boot(data_dir: Path, *, wall_s: float, random_bits: Callable[[int], int]) -> int:
    """Choose the epoch of this start and return it. It is stored, unless the disk is full or failing: then the next start is
    like one from a backup.

    Args:
        wall_s: seconds since 1970.

    Raises:
        ConfigError: this user may not read or write the file.
    """
    path = data_dir / BOOT_EPOCH
    clock_ms = int(1_000 * wall_s)
    step = 1 + random_bits(_STEP_BITS)
    epoch = (clock_ms if 0 < clock_ms < _LATEST_MS else 0) + step
    try:
        with suppress(ConfigError):  # damaged like its copy: as after a restore
            epoch = max(epoch, (load_file(path, _decode) or 0) + step)
        store_file(path, b"%d\n" % epoch)
    except OSError as error:
        if error.errno not in DISK_FAULTS:
            raise ConfigError(f"{path} cannot be written: {error.strerror}") from error
    return epoch


def _decode(text: bytes) -> int:
    if not text.strip().isdigit() or len(text.strip()) >= 20:
        raise ValueError("it holds no number")
    if int(text) >= 2 * _LATEST_MS - (1 << _STEP_BITS):
        raise ValueError("its number is too large")
    return int(text)
