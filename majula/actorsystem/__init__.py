"""The actor system: processes, actors and the messages between them, as a system base for Thespian.

Each actor runs on an asyncio loop (uvloop if it is installed). Actors exchange typed messages and batches of frames over Unix
sockets in a private directory. Between `send` and the receiver's `on_message` there is one queue, the outbox. Thespian's own
messages use the same sockets. Modules in reading order:

- `actor`: `MajulaActor`, the class of every actor; most readers need no more. `serving`: how an actor answers operations.
- `mailbox`: the life of one actor: start, messages, tasks, stop, crash. `auditing`: its entries of the audit.
- `frames`, `outbox`: the bytes on a socket, and the bounded queue to a peer; both pure. `connection`: one socket; `local`:
  messages within a process; `endpoint`: all connections of a process, the fast path.
- `process`: title and memory of a process. `forking`: its start and end. `actorprocess`: the main function of an actor's process.
  `children`, `host`: child processes, and actors that share one.
- `inspector`: stacks, tasks, queues and messages of an actor, for operators.
- `client`: send messages to actors from another process. `sockets`: get listening sockets from the main process.
- `base`: `System`, which starts all. `transport`, `managers`, `pickling`, `address`: Thespian's side. `rundir`: the directory.
"""
