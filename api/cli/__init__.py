"""The command line, `majula`.

Read `main` first: it names the module of each command. `start` runs it, and ends the process on Ctrl-C and write errors.
`lazy` loads that module, or has `operations` make the command from the declaration of its operation; `commands`, written by
`make docs`, says where that is. A command gets its common options from `requests`, which also connects to the node and asks
it. `values` and `numbers` read arguments, `output` prints answers, `exits` ends the command after an error or a signal.
`help_page` gives `--help` its form. `local_nodes` lets `--node` choose between the nodes of this machine.

- `traffic`: pub, sub, call, send, receive. `reply`: a function that a command answers.
- `monitoring`: clients, topics, services, events, metrics, audit.
- `mesh`: nodes, links, routes, why. `ping`: ping, trace. `top`. `channels`, `cluster`, `config`, `token`, `debug` (and log).
- `access`: expose, share, allow, deny. `tunnels`. `raft`, `raft_members`. `election`: elect.
- `duty`: what `elect join` and `raft lock` do, with `duty_job` (their command) and `duty_check` (its check).
- `ssh`, with `ssh_config` (its settings, `--config`) and `ssh_keys` (names of host keys).
- `node`: run, stop, join, forget, unit, init. A process of the runner does the work: this package also works where only the
  client is wanted, and imports no actor. `status` asks the main process by `control`, whatever state the node is in.
  `actors` draws the same answer as a tree.
- `machine`: up, restart, down, join, backup, restore. `invites`: invite, invites. `servers`.
- `console`: the web console, signed in.
- `store`, with `store_messages` (writing and reading), `store_creation`, `store_erasure`, `store_worker` and `headers_file`.
- `command_runner` and `user_command` run the commands of users.
- `transfers`: cp, ls, transfers. `signaling`. `removing`: remove.
- `proxies` with `proxy_ports`, and `serve` with `serve_target`; both use `passwords`.
- `logins`: asks before a command cuts the remote login in which it is typed.
- `demo`: two private nodes and their traffic.
- `healthcheck`: no command, but a program of its own for the container image.
"""
