"""The real node, whose supervisors' limit for a hung process counts CPU time.

A starved machine can keep a healthy process from its pings for seconds, so the supervisors here wait for a minute. Instead the
kernel ends a process by SIGPROF once it has computed for longer than the real limit without answering a ping. Its supervisor
reports that as `child.died`, and its stack is on the node's standard error.
"""

import faulthandler
import signal
from functools import partial

from majula.actorsystem.mailbox import ActorMailbox
from majula.messages.base import Address
from majula.messages.supervision import Ping
from majula.runner import plan
from majula.runner.__main__ import main
from majula.supervision import PingSettings

_REAL = PingSettings()
LIMIT_CPU_S = (_REAL.misses + 1) * _REAL.interval_s  # from an answer to the verdict of a real supervisor

_pong = ActorMailbox._pong


def pong_and_restart_timer(mailbox: ActorMailbox, ping: Ping, sender: Address) -> None:
    signal.setitimer(signal.ITIMER_PROF, LIMIT_CPU_S)
    _pong(mailbox, ping, sender)


if __name__ == "__main__":
    plan.PingSettings = partial(PingSettings, misses=120)
    ActorMailbox._pong = pong_and_restart_timer
    faulthandler.register(signal.SIGPROF, chain=True)
    main()
