"""What a gateway reports at intervals. The actor and its switch are mocks."""

from unittest.mock import MagicMock

from majula import roles
from majula.actors.gateway import periodic
from majula.messages.auth import Used


def test_used_tokens_are_reported_every_thirty_seconds():
    actor = MagicMock(spawn=lambda coroutine, name: coroutine.close())
    switch = MagicMock()
    periodic.Housekeeping(actor, switch, wake=lambda: None, now=0.0).start()
    _, on_timer, _ = actor.loop.call_later.call_args.args
    for now, reports in ((29.0, 0), (30.0, 1), (59.0, 1), (60.0, 2)):
        actor.loop.time.return_value = now
        on_timer(now)
        assert actor.send_role.call_count == reports
    actor.send_role.assert_called_with(roles.CONFIG, Used(switch.accounts.take_used()))
    actor.crash.assert_not_called()
