"""The actor system: processes, actors and the messages between them, as a system base for Thespian.

Each actor runs on an asyncio loop (uvloop if it is installed). Actors exchange typed messages and batches of frames over Unix
sockets in a private directory. Between `send` and the receiver's `receiveMessage` there is one queue, the outbox. Thespian's
own messages use the same sockets. Modules in reading order:

- `actor`: `MajulaActor`, the class of every actor; most readers need no more. `serving`: how an actor answers operations.
- `reference`: what carries out Thespian's `createActor` and `wakeupAfter` for it.
- `mailbox`: the life of one actor: start, messages, tasks, stop, crash. `auditing`: its entries of the audit.
  `replies`: its requests to other actors. `early`: batches that overtake the registry.
- `local`, `local_endpoint`: messages within a process. `single`: all actors of a node in one process.
- `inspector`: stacks, tasks, queues and messages of an actor, for operators. `asker`: send messages without being an actor.
- `sockets`: get listening sockets from the runner. `process`: title and memory of a process. `rundir`: the directory.
  `heap`: gives the memory of a peak back.
- `loading`: import the class of an actor. `activity`: whether a silent process imports code or waits for a processor.
- `address`: names of actors. `frames`, `outbox`: the bytes on a socket, and the bounded queue to a peer; both pure.
- The packages `forked` and `thespian`: processes and their sockets, and Thespian's side. Only for nodes of several processes.
"""
