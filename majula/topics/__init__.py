"""Topics: subscriptions, queue groups and retained values. Pure cores for the gateways and the topic manager.

Read in this order:

- `names`: valid topics and patterns, when they match, and their keys in the tables.
- `matcher`: finds all subscriptions that match a topic. This is the lookup on the path of each message.
- `interest`: the tables `subscriptions` (a local part for each gateway) and `interest` (all merged, with other nodes), and
  the routes made from them.
- `queue_groups`: which gateway, and which member there, gets a message of a queue group.
- `retained`: the gateways' copies of the retained values. `versions`: which of two values is later.
- `retaining`: the values on their way from a gateway to the topic manager. `retained_file`: all values on disk.
- `retained_order`: which retained value of a topic is the last, on all nodes alike, and which node announces it.
- `listing`: the list of topics for operators. `operations`: what clients can ask.
"""
