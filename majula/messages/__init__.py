"""All messages between actors: typed, immutable msgspec structs.

Actors know each other only by their roles and by these messages. Read `base` first, then the module of the package that you
work on. `supervision` also has the messages for hosted actors, `link` those about the keys of nodes, and `tables` those
about retained values.
The others are `auth`, `config`, `operations`, `proxy`, `routing`, `store` and `telemetry`.
"""
