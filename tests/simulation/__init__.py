"""Deterministic runs of the cores together, with faults. The same seed gives the same run on every machine.

- `network`: a clock that jumps, and pairs of actors between which messages are delayed, lost, refused or held up.
- `node`: lives, deaths and the registry of simulated actors; runs.
- `tables`: gateways and control actors that exchange tables while everything dies and comes back.
- `claims`: gateways and a router that give out client ids.
- `flow`: clients that send each other private messages over ways that lose, double and overtake.
- `kcp`: two ends of a KCP conversation on a bad path.
- `raft`: members of a group, and its clients; `raft_history` says what must hold, `raft_bugs` shows that the rest is noticed.
- `election`: candidates at nodes that restart and are split, with and without a Raft group behind them.
- `outages`: publications between nodes through stalls, cuts and restarts; `outage_promise` says what must hold.
- `__main__`: `python -m tests.simulation tables --seed 0x5EED --until 900 --trace` replays one run.
"""
