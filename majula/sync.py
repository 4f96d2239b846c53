"""`from majula.sync import connect`: the client for programs without an event loop. Its code is `majula.api.sync`."""

from majula.api.sync import Client, Duty, Message, Retry, State, Statistics, Subscription, Trust, connect

__all__ = ["Client", "Duty", "Message", "Retry", "State", "Statistics", "Subscription", "Trust", "connect"]
