"""The role `telemetry`: events, statistics and debugging for operators. Its rules are in `majula.telemetry`.

Read `actor`, then `gateways` (the publication of events, and the figures of clients).
"""
