"""Clients that follow a log, or read its history. The store knows none of them: their gateway reads for all.

- `follows`: the requests of clients, and their rights.
- `followed_log`: one log: the waiting read of its new messages, the turns of those who catch up, outages.
- `readers`: one follow or request, and the pages that it gets.
- `store_calls`: how the gateway calls the store.
"""
