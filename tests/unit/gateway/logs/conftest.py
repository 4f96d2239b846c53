"""The fixture of this folder: `chat`."""

import pytest

from majula.store.settings import StoreSettings
from tests.unit.gateway.logs.rig import Chat
from tests.unit.store.rig import Opened


@pytest.fixture
def chat(tmp_path):
    log = Opened(tmp_path / "chat.sqlite3", StoreSettings(name="chat", kind="log"))
    yield Chat(log, queue_bytes=1 << 20)
    log.database.close()
