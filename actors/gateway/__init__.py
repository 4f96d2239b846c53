"""The role `gateway:<port>`: where clients attach. Its rules are in `majula.gateway`.

Read in this order:

- `actor`: the frames that enter and leave the switch, and the start and the end of the gateway.
- `tables`: the exchange of tables with the control actors.
- `admission`: which clients get a session, and under which id.
- `captures`: the waits for stores that capture publications.
- `periodic`: load and expiry.
"""
