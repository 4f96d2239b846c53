"""`from majula.sync import connect`: the client for programs without an event loop. Its code is `majula.api.sync`."""

from majula.api.sync import (
    Client,
    Consumer,
    Duty,
    GiveUp,
    Message,
    Retry,
    RetryLater,
    State,
    Statistics,
    Store,
    StoredMessage,
    Subscription,
    Trust,
    connect,
)

__all__ = [
    "Client",
    "Consumer",
    "Duty",
    "GiveUp",
    "Message",
    "Retry",
    "RetryLater",
    "State",
    "Statistics",
    "Store",
    "StoredMessage",
    "Subscription",
    "Trust",
    "connect",
]
