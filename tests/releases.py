"""The releases of Majula, and their files from the git history. Tests name a release by its version."""

import fcntl
import io
import os
import shutil
import subprocess
import tarfile
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[1]

RELEASES = {
    "preview": "0eb713a",
    "0.1.0": "d0238aa",
    "0.2.0": "04baf4e1",
    "0.3.0": "be5c357e",
    "0.3.0-2": "3f7f57fb",  # the second release that calls itself 0.3.0
    "0.4.0": "e283a4cf",
    "0.5.0": "6bcd231e",
    "0.6.0": "25de98b7",
}
"""The commit of each version, oldest first."""

SURVIVING_UPDATES = list(RELEASES)[list(RELEASES).index("0.4.0") :]
"""The releases whose running programs must go on when today's files replace theirs."""


class UnknownRevision(Exception):
    """Git does not find a commit."""


class MissingHistory(UnknownRevision):
    """Git does not find a commit, and this tree is a shallow clone or has no `.git`. The message says what to fetch."""


def release_tree(version: str) -> Path:
    """Return the folder with the files of a release, for PYTHONPATH. Skip the test if the history is missing.

    All workers of a run share the folder, so that it is unpacked and compiled once. A test must not change it.
    """
    import pytest  # noqa: PLC0415 - the benchmarks use this module without the extra `test`

    tree = Path(os.environ["TESTS_SHARED_FOLDER"], RELEASES[version])
    with tree.with_suffix(".lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not tree.exists():
            try:
                unpack(version, tree)
            except MissingHistory as error:
                pytest.skip(str(error))
    return tree


def unpack(revision: str, directory: Path) -> None:
    """Write the files of a revision into a directory, links included. `find_commit` describes the revision and the errors."""
    packed = _git("archive", "--format=tar", find_commit(revision))
    with tarfile.open(fileobj=io.BytesIO(packed)) as archive:
        archive.extractall(directory)
    # These two releases need calls that some builds of Python lack.
    if RELEASES.get(revision, revision) in (RELEASES["preview"], RELEASES["0.1.0"]):
        shutil.copy(REPOSITORY / "tests/lacking_calls.py", directory / "sitecustomize.py")


def find_commit(revision: str) -> str:
    """Return the short hash of a version in `RELEASES`, or of any revision that git knows.

    Raises:
        MissingHistory: a full clone may have the commit.
        UnknownRevision: this is a full clone. Tests fail then, so that a wrong row of `RELEASES` cannot turn them off.
    """
    if not (REPOSITORY / ".git").exists():
        raise MissingHistory(f"the git history lacks {revision}: this tree has no .git; get a full one with `git clone`")
    name = RELEASES.get(revision, revision)
    try:
        return _git("rev-parse", "--verify", "--quiet", "--short", f"{name}^{{commit}}").decode().strip()
    except subprocess.CalledProcessError:
        if _git("rev-parse", "--is-shallow-repository").strip() == b"true":
            raise MissingHistory(
                f"the git history lacks {revision}: this clone is shallow; run `git fetch --unshallow`"
            ) from None
        raise UnknownRevision(f"git knows no commit {name}; the releases are {', '.join(RELEASES)}") from None


def _git(*arguments: str) -> bytes:
    return subprocess.check_output(["git", "-C", str(REPOSITORY), *arguments])
