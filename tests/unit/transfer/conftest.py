"""The fixture of these tests."""

import shutil

import pytest

from tests.unit.transfer.ends import Ends


@pytest.fixture
def ends(tmp_path):
    yield Ends(tmp_path)
    shutil.rmtree(tmp_path)
