"""What programs see of routine work on a mesh: `python -m benchmarks routine`. docs/benchmarks.md has the method.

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
