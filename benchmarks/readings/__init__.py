"""What does a device pay for one reading each 10 s, and for a second server? Tables of `python -m benchmarks idlelink`.

- `cases`     what is compared.
- `network`   the namespaces of one case, and the counters at the device's interface.
- `site`      a server and its device, whichever system carries the readings.
- `members`   such a site of Majula, with its `programs`; `brokers` one of Mosquitto.
- `measure`   runs the sites side by side.
- `table`     the record, and its tables.
- `servers`   idle meshes with one server and with two, and their outage; `servers_table` has the record and its tables.
"""
