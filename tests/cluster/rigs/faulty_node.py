"""`python -m tests.cluster.rigs.faulty_node CONFIG`: the real node in any layout, whose roles fail when `order_fault` tells them
to."""

from __future__ import annotations

import os
import signal
import sys
import threading
from contextlib import suppress
from pathlib import Path

from majula.actorsystem.mailbox import ActorMailbox
from tests.starving import import_slowly, starve

MODULE = "tests.cluster.rigs.faulty_node"
REASON = "RuntimeError: told to fail"
_HELD_S = 4.0


def order_fault(run_dir: Path, role: str, fault: str) -> Path:
    """The role fails at its next ping or timer. Returns the file of the order.

    fault: `raise`, `kill`, `hang`; `callback`: a callback on its loop raises. After `always `: until the file is removed.
    `import` and `starve` only hold it up for some seconds.
    """
    (run_dir / "order").write_text(fault)
    return (run_dir / "order").rename(run_dir / f"fault-{role}")


class _Connection:
    """Like the protocols of actors, which the loop calls past the mailbox."""

    def __init__(self, actor: object) -> None:
        self._actor = actor

    def fail(self) -> None:
        raise RuntimeError("told to fail")


def _obey(mailbox: ActorMailbox) -> None:
    order, fault = Path(mailbox.endpoint.run_dir, f"fault-{mailbox.actor.role}"), ""
    with suppress(FileNotFoundError):
        fault = order.read_text() if mailbox.has_started else ""
    if fault and not fault.startswith("always "):
        order.unlink()
    fault = fault.removeprefix("always ")
    if fault == "raise":
        mailbox.crash(RuntimeError("told to fail"))
    elif fault == "callback":
        mailbox.loop.call_soon(_Connection(mailbox.actor).fail)
    elif fault == "kill":
        os.kill(os.getpid(), signal.SIGKILL)
    elif fault == "hang":
        threading.Event().wait()
    elif fault == "import":
        import_slowly(order.parent, _HELD_S)
    elif fault == "starve":
        starve(_HELD_S)


def _then_obey(name: str) -> None:
    method = getattr(ActorMailbox, name)

    def obeying(self: ActorMailbox, *arguments: object) -> None:
        method(self, *arguments)
        _obey(self)

    setattr(ActorMailbox, name, obeying)


if __name__ == "__main__":
    _then_obey("_pong")
    _then_obey("_fire")  # nobody pings the root supervisor of a single process
    if sys.argv[1:]:
        from majula.runner import single
        from majula.runner.__main__ import main

        single.HUNG_S = float(os.environ.get("HUNG_S", single.HUNG_S))
        single.COMMAND = [sys.executable, "-m", MODULE]
    else:
        from majula.runner.single_node import main
    main()
