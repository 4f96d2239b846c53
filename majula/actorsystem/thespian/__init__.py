"""The system base for Thespian, which nodes of several processes use. Modules in reading order:

- `base`: `System`, which starts all.
- `managers`: Thespian's admin and its managers of plain actors. `transport`: their interface to an endpoint.
- `pickling`: Thespian's own messages.
"""
