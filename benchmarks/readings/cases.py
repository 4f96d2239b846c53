"""The cases, and what they have in common."""

from __future__ import annotations

import msgspec

PERIOD_S = 10
READING = "21.5"
TOPIC = "readings"
OTHERS_TOPIC = "others"
"""The topic on which the members beside the device publish their readings."""
SERVER_STORE = "readings"
DEVICE_STORE = "outbox"


class Case(msgspec.Struct, frozen=True):
    """One way to send the readings.

    Attributes:
        base: the case of Mosquitto that it is compared with; empty: none.
        is_stored: the device keeps a reading until the server confirms it.
    """

    base: str = ""
    is_mosquitto: bool = False
    is_metered: bool = False
    is_stored: bool = False
    is_idle: bool = False


CASES = {
    "default": Case("mosquitto"),
    "metered": Case("mosquitto", is_metered=True),
    "mosquitto": Case(is_mosquitto=True),
    "default-stored": Case("mosquitto-qos1", is_stored=True),
    "metered-stored": Case("mosquitto-qos1", is_metered=True, is_stored=True),
    "mosquitto-qos1": Case(is_mosquitto=True, is_stored=True),
    "metered-idle": Case(is_metered=True, is_idle=True),
}
