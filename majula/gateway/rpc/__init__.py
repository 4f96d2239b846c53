"""Calls in a gateway. Modules in reading order:

- `calls`: from a call to its one answer. `plans`: calls under way, and headers that repeat.
- `ranking`: which providers are considered for a call.
- `retries`: which calls are tried at another provider.
- `outliers`: which providers of this gateway keep failing or are silent.
- `user_calls`: the bound on the calls and streams of a session with a signed token.
- `abandoned_streams`: streams whose reader has left before it held them.
- `revocations`: the end of calls whose callers have lost their rights.
- `draining`: which calls a stopping gateway still takes, and which it ends.
- `unavailable`: why no provider takes a call, and which one would.
- `failed_calls`: which calls count as failed, and under which code.
- `builtin`: the functions of the node itself. `listing`: the list of all functions.
"""
