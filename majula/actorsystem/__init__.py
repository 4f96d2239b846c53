"""The actor system: processes, actors and the messages between them, as a system base for Thespian.

Each actor runs on an asyncio loop (uvloop if it is installed). Actors exchange typed messages and batches of frames over Unix
sockets in a private directory. Between `send` and the receiver's `on_message` there is one queue, the outbox. Thespian's own
messages use the same sockets. Modules in reading order:

- `actor`: `MajulaActor`, the class of every actor; most readers need no more. `serving`: how an actor answers operations.
- `mailbox`: the life of one actor: start, messages, tasks, stop, crash. `auditing`: its entries of the audit.
- `local`, `local_endpoint`: messages within a process. `single`: all actors of a node in one process.
- `inspector`: stacks, tasks, queues and messages of an actor, for operators. `asker`: send messages without being an actor.
- `sockets`: get listening sockets from the runner. `process`: title and memory of a process. `rundir`: the directory.

Only on Linux, for nodes of several processes:

- `frames`, `outbox`: the bytes on a socket, and the bounded queue to a peer; both pure. `connection`: one socket; `endpoint`: all
  connections of a process, the fast path. `client`: an asker in another process. `passed_sockets`: sockets from another process.
- `forking`: start and end of a process. `actorprocess`: the main function of an actor's process. `children`, `host`: child
  processes, and actors that share one.
- `base`: `System`, which starts all. `transport`, `managers`, `pickling`, `address`: Thespian's side.
"""
