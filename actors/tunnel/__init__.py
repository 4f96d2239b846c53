"""The role `tunnel`: ports of one node that reach services behind another. Its rules are in `majula.tunnel`.

Read `actor`, then `tcp`, `visitors` (of proxies), `udp` with `udp_services`, and `remote_listeners` (rules with `at`).
"""
