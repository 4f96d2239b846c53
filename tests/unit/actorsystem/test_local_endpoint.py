"""Messages within a single process behave as between processes."""

import asyncio

import pytest

from majula.actorsystem.asker import Asker
from majula.actorsystem.local_endpoint import LocalEndpoint
from majula.errors import Unavailable
from majula.messages.supervision import Ping, RoleEntry, Roles


def attached():
    asker = Asker()
    asker.attach(LocalEndpoint(asyncio.get_running_loop(), "", "x1"))
    return asker


async def test_receiver_does_not_see_what_the_sender_changes_after_sending():
    asker, entries = attached(), {"router": RoleEntry(address="x1#1", incarnation=1, pid=1)}
    assert asker.send(asker.address, Roles(version=1, entries=entries))
    entries.clear()
    message, _ = await asker.receive()
    assert list(message.entries) == ["router"]


@pytest.mark.parametrize("target", ["x1#7", "x2"])
async def test_message_for_an_ended_actor_or_a_former_process_comes_back(target):
    with pytest.raises(Unavailable):
        await attached().ask(target, Ping(0), 30)
