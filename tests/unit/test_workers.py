"""The order in which workers begin the files."""

from tests.forks.plugin import REAL_STARTS
from tests.named import REPOSITORY
from tests.parts import NOT_IN_CHECK
from tests.workers import LONG_FILES, SHORT_FOLDERS, place_of


def test_each_listed_file_and_folder_exists():
    assert [name for name in (*LONG_FILES, *SHORT_FOLDERS, *NOT_IN_CHECK, *REAL_STARTS) if not (REPOSITORY / name).exists()] == []


def test_long_files_begin_first_and_short_ones_last():
    first, last_long, other, short = LONG_FILES[0], LONG_FILES[-1], "tests/cluster/test_new.py", f"{SHORT_FOLDERS[0]}test_new.py"
    assert place_of(first) < place_of(last_long) < place_of(other) < place_of(short)
