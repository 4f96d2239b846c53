import pytest

from majula.testing import SyncNode


@pytest.fixture(scope="module")
def node():
    with SyncNode(entry="auth: token") as started:
        yield started


@pytest.fixture(scope="module")
def client(node):
    return node.connect()
