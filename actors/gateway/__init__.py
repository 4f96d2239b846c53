"""The role `gateway:<port>`: where clients attach. Its rules are in `majula.gateway`.

Read `actor`, then `admission` (which clients get a session, and under which id) and `periodic` (load and expiry).
"""
