"""Compare the schedules that a program gives to `create_store` with those of the node, and write the change between them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any, Final

from majula.errors import InvalidRequest
from majula.wire.values import decode_value, encode_value

Entry = dict[str, Any]

_DEFAULTS: Final = {"timezone": "UTC", "payload": None}
"""`shared` has none: if the program does not give it, the operator's choice stays."""
_HIDDEN: Final = "***"
"""What the node shows for a `token` or `password` in a payload."""


class ScheduleChanges:
    """The schedules of a program, beside those of an existing store. The store's further schedules are no difference.

    Args:
        present: the entries as the node shows them, with their defaults.
    Raises:
        InvalidRequest: two given schedules have the same name, or a payload cannot be sent.
    """

    def __init__(self, present: Sequence[Entry], given: Sequence[Mapping[str, object]]) -> None:
        self._present = {entry["name"]: entry for entry in present}
        self._wanted: dict[str, Entry] = {}
        for entry in decode_value(*encode_value([_without_none(entry) for entry in given])):  # as the node would get them
            if entry["name"] in self._wanted:
                raise InvalidRequest(f"duplicate schedule {entry['name']!r}: give each one a name of its own")
            self._wanted[entry["name"]] = entry

    def differences(self) -> list[str]:
        """Each schedule that is known to differ, with the keys but not their values, as in `nightly (cron, payload)`."""
        found = []
        for name in self._wanted:
            if name not in self._present:
                found.append(f"{name} (missing)")
            elif keys := self._changed_values(name, hidden_is_same=True):
                found.append(f"{name} ({', '.join(keys)})")
        return found

    def change(self) -> dict[str, Entry] | list[Entry]:
        """The value of `schedules` in a change of the configuration; empty: nothing differs.

        A mapping by name leaves the rest of the list as it is written. But the node merges mappings, so some payloads need the
        whole list. A hidden value is always sent: the node changes nothing if it is the same.
        """
        by_name: dict[str, Entry] = {}
        for name, entry in self._wanted.items():
            values = self._changed_values(name, hidden_is_same=False) if name in self._present else dict(entry)
            former = self._present.get(name, {}).get("payload")
            payload = values.get("payload")
            if not self._present or not _survives_merging(former, payload):
                return self._whole_list()
            if isinstance(former, dict) and isinstance(payload, dict):
                values["payload"] = dict.fromkeys(former) | payload  # None removes a key
            if values:
                by_name[name] = values
        return by_name

    def _whole_list(self) -> list[Entry]:
        entries = dict(self._present)
        for name, entry in self._wanted.items():
            entries[name] = entries[name] | _DEFAULTS | entry if name in entries else entry
        return [_without_none(entry) for entry in entries.values()]

    def _changed_values(self, name: str, *, hidden_is_same: bool) -> Entry:
        present = self._present[name]
        return {
            key: value
            for key, value in (_DEFAULTS | self._wanted[name]).items()
            if not _is_same(_one_spelling(key, present.get(key)), _one_spelling(key, value), hidden_is_same=hidden_is_same)
        }


def _without_none(entry: Mapping[str, object]) -> Entry:
    return {key: value for key, value in entry.items() if value is not None}


def _one_spelling(key: str, value: Any) -> Any:
    if key == "timezone":
        return value.strip().lower()
    if key == "cron":
        from majula.store.cron import five_fields  # noqa: PLC0415  # only a program with schedules loads the library

        try:
            return five_fields(value)
        except ValueError:  # the node judges it
            return value
    return value


def _is_same(shown: object, wanted: object, *, hidden_is_same: bool) -> bool:
    """Unlike `==`, this tells `1` from `true`."""
    if isinstance(shown, dict) and isinstance(wanted, dict):
        return shown.keys() == wanted.keys() and all(
            _is_same(shown[key], wanted[key], hidden_is_same=hidden_is_same) for key in shown
        )
    if isinstance(shown, list) and isinstance(wanted, list):
        return len(shown) == len(wanted) and all(
            _is_same(*pair, hidden_is_same=hidden_is_same) for pair in zip(shown, wanted, strict=True)
        )
    return (hidden_is_same and shown == _HIDDEN) or (type(shown) is type(wanted) and shown == wanted)


def _survives_merging(former: object, payload: object) -> bool:
    """In a change, None removes a key, and a mapping may name the entries of a list. A flat mapping without None is safe."""
    if not isinstance(payload, dict):
        return True
    if isinstance(former, list) or (former and not payload):
        return False
    return not any(value is None or isinstance(value, dict) for value in payload.values())
