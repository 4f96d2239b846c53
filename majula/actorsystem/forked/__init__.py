"""Actors in processes of their own, and the Unix sockets between them. Only on Linux. Modules in reading order:

- `connection`: one socket. `endpoint`: all connections of a process, the fast path.
- `forking`: start and end of a process. `actorprocess`: the main function of an actor's process.
- `children`: child processes. `host`: actors that share one.
- `client`: an asker in another process. `passed_sockets`: listening sockets from another process.
"""
