"""Private messages in a gateway. Modules in reading order:

- `messages`: their way through the gateway. `client_search`: where their receivers are.
- `sending`, `inboxes`: the two ends of a flow, for clients that do not run it themselves.
"""
