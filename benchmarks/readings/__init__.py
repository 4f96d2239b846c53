"""What does a device on a mobile line pay for one reading each 10 s? The second table of `python -m benchmarks idlelink`.

- `cases`     what is compared.
- `network`   the namespaces of one case, and the counters at the device's interface.
- `site`      a server and its device, whichever system carries the readings.
- `members`   such a site of Majula, with its `programs`; `brokers` one of Mosquitto.
- `measure`   runs the sites side by side.
- `table`     the record, and its tables.
"""
