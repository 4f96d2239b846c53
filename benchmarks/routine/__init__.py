"""What programs see of routine work on a mesh, and of a bad home line: `python -m benchmarks routine`.

docs/benchmarks.md has the results. The command exits with 1 if it misses a target.
`make test-alone` runs all events but `reset`, `cut` and `outage`, and fails at each forbidden error.
It checks no times, so its retried calls, appends and keys have a timeout of 30 s.

The mesh
--------
Three machines are set up by `majula up --public`, `invite` and `join`, with default settings. All vote in one Raft group.

- `vps` has the public address, and the proxy of a site.
- `home` has the only provider for plain calls, retried calls and streams. It also has the store, the receiver of private
  messages, and the services behind the site and the tunnel.
- `laptop` has the only worker of the store, and the port of the tunnel.
- `vps` and `laptop` each have a copy of one more function.

The load
--------
A program at each machine uses each feature up to five times a second. Calls, streams, jobs, messages and visits begin on time,
even while earlier ones wait. A stream and a POST take a second, and a connection of the tunnel lasts for 30 echoes. Plain calls,
streams and visitors have a timeout of 30 s, and calls to the copies one of 1 s. Everything else has its default. The load
continues for at least 10 s after an event (25 s after `outage`), and then all work finishes.

The two copies
--------------
No event may leave a healthy copy held back. Each machine calls the copies without naming one, so `vps` and `laptop` normally get
their own. A call that the other copy answers there counts as the error `other_copy`. Twice a second, each machine also reads its
node's status and the list of services. A provider that either reports as held back counts as the error `held_back`.

Every event may cause these two errors, and may let a call to the copies pass its deadline. The table of targets expects all
errors of the two features to end within 30 s after the event. That replaces the targets for pauses and for `outage`.

Forbidden errors
----------------
The tables mark an error with `!` unless it is a known cost of its event. `journal.Figures` defines the errors.

- No event excuses a wrong result, a lost job, message or key, a repeated or reordered publication, or a feature that
  never resumes.
- A restart, a deploy, a frozen copy or a change of settings may cause other errors only in the features that `events.EVENTS`
  lists for it.
- `stall`, `queue` and `loss` may only delay work. No publication may be lost, and a call, stream, append or key may fail only by
  its deadline. A kind of visitor may have as many errors as it has through ssh. The voter at `home` may be cut off from its
  group, so keys and the lock may be `unavailable` there, and the lock may be lost. No other feature may fail.
- `reset` and `cut` may fail every feature but publications and the idle login.
- `outage` may fail every feature, but the table of targets expects each to work again within 15 s. It also expects that
  the notices to each subscriber count at least the publications that it has lost.
- Only `cut` and `outage` may repeat a job, because they outlast its lease.

Read in this order:

- `events`    what an operator or a home line does, one function each, and the features that may fail by it.
- `features`  which machine uses each feature, and where its items must arrive.
- `programs`  the load, which extends that of `tests.netns.long_run`.
- `mesh`      three machines with their nodes and programs.
- `line`      the same with a home line that stalls and queues, and `ssh -R` and a leaf node of NATS beside Majula.
- `routes`    notices when a route over that line changes.
- `journal`   the errors and pauses that follow from the programs' records.
- `command`   plays the events, and prints the tables.
"""
