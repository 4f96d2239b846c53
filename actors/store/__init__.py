"""The role `store:NAME`: it offers the functions of one store.

- `actor`: read it first. `functions`: its four functions, on any engine.
- `fetches`: delivers again what a lost answer held. `listener`: subscribes to publications, and `capture` appends them.
  `scheduler`: adds the jobs of schedules.
- `handover`: appends to another store, for `retry` (of dead letters) and for `forward` with `forward_targets`.
- `sqlite`: one engine. `jetstream`: the other, with `jetstream_api`, `stream`, `stream_memory`, `stream_probe` and `downtime`.
- `other_engine`: messages that wait in the engine which the store no longer uses.
"""
