"""The Python client of a node: `majula.connect(address)`.

`client` has `connect` and the class `Client`, which joins the methods of these modules:

- `topics`: publish and subscribe. `rpc`: call functions and offer them. `private_messages`: messages to one client.
- `proxies`: add a proxy. `file_transfers`: upload and download. `arguments` has conversions that both use.
- `requests`: operations that the node answers; `operations` has the rest of them, written by `make docs`.

Longer tasks, and the objects that these methods return, have modules of their own:

- `raft_members`: the steps that found a Raft group or change its members. `raft_destroy`: those that take it down.
- `raft_group`: keys and values of a Raft group, `client.raft(name)`. `election`: the duty in an election group.
- `store`: messages on disk, `client.store(name)`. `consumer`: a worker that fetches and handles them. `jobs`: what its
  handler gets and raises. `verdicts`: what it tells the store. `awaited_threads`: work that outlasts a cancelled handler.
  `failures`: what it reads from an exception. `children`: its child processes. `child`: the inside of one.
  `prefetch`: how many short jobs it fetches for them in advance. `job_deletion`: finds the node that can delete a job.
- `follower`: what `store.follow` and `store.history` return. `feeds`: the requests and frames that keep a follower supplied.
- `backup_file`: the file that the backup of a store or a Raft group is written to.
- `store_operations`: the steps of a store's creation, of a retry of dead letters, and of a backup.
  `store_schedules`: how the schedules in a program differ from those of its store.
- `config_changes`: read a node's configuration and change it, beside other clients.
- `transfer`: progress and result of `client.upload` and `client.download`. `tunnels`: the leases of `client.tunnel`.
- `direct`: the threads of the synchronous client write their publications past the event loop.

`client.publish` continues in `outbox` (messages become runs) and `writer` (one write per turn of the event loop). `client.call`
continues in `calls` (open calls and their frames) and takes the same way out; `retries` says when a failed call is made again.
Received frames arrive in `session`, at `Session.frames_received`, and go to:

- `interests`, which finds the subscriptions of a publication, and `subscription`, which hands over each `message`.
  `last_values` keeps a subscription from getting a retained value twice.
- `provider`, which runs the functions that this program offers; `functions` derives their description from their signatures.
  `signatures` resolves their annotations, `conversion` converts values to these types.
  `incoming` tells a handler about its call. `streams` runs the generators among them. `answers` keeps results that cannot be
  written yet, and the calls behind them.
- `flows`, which numbers, acknowledges and orders private messages by `majula.flow`; `inbox` keeps them for the program.

`callbacks` has the rules for the program's own code: what happens when it raises, and how its tasks end. `blocking` names a
function that blocks the event loop. `contexts` keeps the context variables of calls and messages apart.
`middleware` puts the program's context managers around them.
`forks` keeps a forked child process away from its parent's connections. `event_loop` has `majula.run`.
`watchdog` tells systemd that this loop runs.
`signals` catches SIGTERM and Ctrl-C for `run_until_stopped`. `pool` has threads that outlast the main thread.

`session_core` is the pure state machine below `session`. It greets, restores, sends heartbeats and reconnects, with these parts:

- `events`: its inputs and outputs. `state`: the changes, counters and log lines that the program gets.
- `desired`: the subscriptions and functions that each session restores. `open_requests`: the requests that wait for answers.
- `dialer`: makes the connections. `backoff`: the pauses between its attempts.
- `silence`: decides when the client leaves a silent gateway. `failover`: probes for another.

`address` finds the node, `trust` checks the gateway and reads the token. `tokens` asks a file or function for it, and `renewal`
replaces it in an open session. `transport` chooses among `native` (Unix socket, TCP), `websocket` and `http`; the latter two
translate frames to JSON by `packages`. `payloads` encodes and decodes values. `shape` keeps a released name.

Measured, and easy to undo by a change: async handlers run on long-lived tasks, because creating a task costs 4.5 us per message
and awaiting a coroutine 0.09 us. Messages travel in runs, and large chunks are served in parts of 16 frames with a flush after
each, so that caller, gateway and provider work at the same time.
"""

from majula.api.sdk.calls import Call
from majula.api.sdk.client import Client, connect
from majula.api.sdk.consumer import Consumer
from majula.api.sdk.election import Duty
from majula.api.sdk.event_loop import run
from majula.api.sdk.follower import Follower, History, LogMessage
from majula.api.sdk.incoming import IncomingCall, current_call
from majula.api.sdk.jobs import GiveUp, RetryLater, StoredMessage
from majula.api.sdk.message import Message, PrivateMessage
from majula.api.sdk.middleware import Step
from majula.api.sdk.raft_group import RaftGroup
from majula.api.sdk.retries import Retry
from majula.api.sdk.state import State, Statistics
from majula.api.sdk.store import Store
from majula.api.sdk.subscription import Subscription
from majula.api.sdk.transfer import Transfer
from majula.api.sdk.trust import Trust
from majula.store.operations import NewMessage

__all__ = [
    "Call",
    "Client",
    "Consumer",
    "Duty",
    "Follower",
    "GiveUp",
    "History",
    "IncomingCall",
    "LogMessage",
    "Message",
    "NewMessage",
    "PrivateMessage",
    "RaftGroup",
    "Retry",
    "RetryLater",
    "State",
    "Statistics",
    "Step",
    "Store",
    "StoredMessage",
    "Subscription",
    "Transfer",
    "Trust",
    "connect",
    "current_call",
    "run",
]
