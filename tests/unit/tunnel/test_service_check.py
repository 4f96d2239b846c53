"""What the answer says about the service of a new tunnel."""

from types import SimpleNamespace

from majula.actors.config.service_check import service_warning
from majula.errors import DeadlineExceeded
from majula.messages.proxy import Outcome


async def test_slow_peer_leaves_the_tunnel_unchecked_and_not_broken():
    async def ask(*question, **options):
        return Outcome(1, "no answer", DeadlineExceeded.code)

    warning = await service_warning(SimpleNamespace(ask=ask), SimpleNamespace(listen="127.0.0.1:9000", node="b"))
    assert "was not checked, because node b did not answer" in warning
