"""The Python client for programs without an event loop: `majula.sync.connect(address)`.

It is the asyncio client of `majula.api.sdk` in a private thread, so behaviour and traffic are the same. Read in this order:

- `entry`: `connect`. `session`: what the generated methods use. `subscription`: a subscription as an iterator.
- `election`: the duty in an election group. `consumer`: a worker of a store. `follower`: a follower of a log.
- `thread`: the thread of the event loop, and the threads of callbacks. `streams`: the thread of a generator.
- `iterators`: how items reach the threads that iterate. `futures`: the futures for threads.
- `greenlets`: the event loop under gevent. `loop_log`: its log, while a signal handler has interrupted that of the program.
- `make docs` writes `topics`, `rpc`, `requests`, `private_messages`, `proxies`, `file_transfers`, `operations`, `raft_group`,
  `store` and `client` from the modules of the same names in `majula.api.sdk`, docstrings included. A test compares them.
"""

from majula.api.sdk.follower import History, LogMessage
from majula.api.sdk.jobs import GiveUp, RetryLater, StoredMessage
from majula.api.sdk.message import Message
from majula.api.sdk.retries import Retry
from majula.api.sdk.state import State, Statistics
from majula.api.sdk.trust import Trust
from majula.api.sync.client import Client
from majula.api.sync.consumer import Consumer
from majula.api.sync.election import Duty
from majula.api.sync.entry import connect
from majula.api.sync.follower import Follower
from majula.api.sync.raft_group import RaftGroup
from majula.api.sync.store import Store
from majula.api.sync.subscription import Subscription

__all__ = [
    "Client",
    "Consumer",
    "Duty",
    "Follower",
    "GiveUp",
    "History",
    "LogMessage",
    "Message",
    "RaftGroup",
    "Retry",
    "RetryLater",
    "State",
    "Statistics",
    "Store",
    "StoredMessage",
    "Subscription",
    "Trust",
    "connect",
]
