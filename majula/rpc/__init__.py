"""RPC: which client provides which function, who gets a call, and which calls are open. Pure cores for the gateways and the
RPC broker.

Read in this order:

- `services`: the tables `registrations` (a local part for each gateway) and `services` (all merged), and a gateway's view
  of them.
- `claims`: the names of stores that nodes have or want, which travel with the services.
- `choice`: which provider gets a call.
- `streaks`: when a provider that keeps failing is held back, and when it gets another chance.
- `shortage`: the extra chances that it gets while the sound providers may be too few.
- `absences`: which functions have gone with their gateway, and are expected back.
- `pending`: the calls that wait for an answer, with their deadlines, and what happens to them when a caller or provider
  leaves.
- `operations`: what clients can ask.
"""
