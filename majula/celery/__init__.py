"""Majula as the broker of Celery: `import majula.celery`, then `Celery(broker="majula://")`.

Guide: docs/guides/celery-and-channels.md. A queue of tasks is a store. Broadcasts, events and replies travel over topics.

- `url`: what a broker URL says. `broker`: the connection of a process, its queues, and where they are created.
- `intake`: how a worker fetches tasks and settles them. `mailboxes`: the queues that exist only in one process.
- `timeouts`: how long a send waits. `transport`: the classes that kombu calls.
"""

from majula.system.extras import advice_to_install

try:
    from celery.worker.consumer import Gossip, Mingle
    from kombu.transport import TRANSPORT_ALIASES
except ModuleNotFoundError as missing:
    advice = advice_to_install("celery")
    raise ModuleNotFoundError(f"majula.celery needs the extra `celery`: {advice}", name=missing.name) from missing

from majula.celery.transport import Transport

__all__ = ["Transport"]

TRANSPORT_ALIASES.update(majula="majula.celery:Transport", majulas="majula.celery:Transport")
# Celery runs these two steps only on brokers that it knows. Without the first, a restarted worker would run revoked tasks.
Mingle.compatible_transports.add(Transport.driver_type)
Gossip.compatible_transports.add(Transport.driver_type)
