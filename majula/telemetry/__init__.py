"""Telemetry: events, statistics and logs of a node for its operators. No client is affected if its actor fails.

Read in this order:

- `operations`: what clients can ask.
- `events`: the declaration of every event. `event_queue`: the events that wait to be published.
- `lines`: the lines of the log, and the limits of repeated lines and events.
- `levels`: the log level of each role.
- `roles`: the state of every role, and the load of the node.
- `health`: the findings of the whole node, and their starts and ends.
- `clients`, `links`: statistics of clients and links.
- `flight`: the flight recorder with the events and statistics of the last minutes.
- `metrics`: the declaration of every metric; `prometheus`: their text format.
- `settings`: of the actor.
"""
