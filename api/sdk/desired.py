"""The subscriptions and functions that a program wants. They outlast a connection, and are requested again on the next. Pure."""

from __future__ import annotations

from collections.abc import Callable
from math import inf

from msgspec.structs import replace

from majula.api.sdk.events import AddDesired, DesiredKey, Effect, RemoveDesired, Send, Settle, Ticket, Withdrawn
from majula.api.sdk.interests import HeldBySubscription
from majula.api.sdk.open_requests import OpenRequests
from majula.errors import ConnectionLost, LimitReached, MajulaError
from majula.wire.headers import Register, Subscribe, Unregister, Unsubscribe, held_within_bounds

MAX_DESIRED = 11_000
"""By default, a gateway allows a client 10,000 subscriptions and 1,000 functions."""


def desired_key(template: Subscribe | Register) -> DesiredKey:
    """Return the key of a subscription or function. The gateway does not distinguish those with the same key."""
    match template:
        case Subscribe():
            return ("topic", template.topic, template.pattern, template.queue)
        case Register():
            return ("function", template.function)


class _Desired:
    """One subscription or function."""

    __slots__ = ("is_sent", "request", "template", "tickets", "was_active")

    def __init__(self, template: Subscribe | Register) -> None:
        self.template = template
        self.is_sent = False
        """Whether it was sent to the gateway of the present session."""
        self.request = 0
        """The number of its latest request while that has no answer, or else 0."""
        self.was_active = False
        """Whether any gateway has acknowledged it."""
        self.tickets: dict[Ticket, float] = {}
        """The callers that wait for the acknowledgement, with their deadlines."""

    def settle(self, *, guarantee: str = "", error: MajulaError | None = None) -> list[Effect]:
        """Answer all waiting callers."""
        effects: list[Effect] = [Settle(ticket, guarantee=guarantee, error=error) for ticket in self.tickets]
        self.tickets.clear()
        return effects


class DesiredSet:
    """All subscriptions and functions of one client, and their requests to the gateway.

    Args:
        open_requests: the source of the requests' numbers. It also keeps the removals that wait for an answer.
        held_topics: returns the topics of the retained values that the subscriptions hold.
        watch: is called with each new deadline, at which the owner calls `expire`.
    """

    def __init__(
        self, open_requests: OpenRequests, held_topics: Callable[[], HeldBySubscription], watch: Callable[[float], None]
    ) -> None:
        self.unanswered: dict[int, DesiredKey] = {}
        """The key of each SUBSCRIBE and REGISTER that has no answer yet, by its number. Others only read it."""
        self._by_key: dict[DesiredKey, _Desired] = {}
        self._open_requests = open_requests
        self._held_topics = held_topics
        self._watch = watch

    def __len__(self) -> int:
        return len(self._by_key)

    # --- the program

    def add(self, event: AddDesired, *, can_send: bool) -> list[Effect]:
        """Add a subscription or function. Without `can_send`, its request waits for `restore`."""
        key = desired_key(event.template)
        desired = self._by_key.get(key)
        needs_request = desired is None or event.again
        if desired is None:
            if len(self._by_key) >= MAX_DESIRED:
                error = LimitReached(f"a client has at most {MAX_DESIRED} subscriptions and functions", limit="subscriptions")
                return [Settle(event.ticket, error=error)]
            desired = _Desired(event.template)
            self._by_key[key] = desired
        elif event.again:
            desired.template = event.template
        elif desired.was_active and not desired.request:
            return [Settle(event.ticket, guarantee="gateway")]

        # A caller that needs no request of its own shares the answer to the first one.
        desired.tickets[event.ticket] = event.deadline
        self._watch(event.deadline)
        if needs_request and can_send:
            return [Send(self._request(key, desired))]
        return []

    def remove(self, event: RemoveDesired) -> list[Effect]:
        """Remove a subscription or function, and tell the gateway if it knows of it."""
        desired = self._by_key.pop(event.key, None)
        effects: list[Effect] = []
        if desired is not None:
            effects += desired.settle(error=ConnectionLost("withdrawn before it was active"))
        if desired is None or not desired.is_sent:
            if event.ticket is not None:
                effects.append(Settle(event.ticket))
            return effects

        request = 0  # The gateway does not acknowledge this number.
        if event.ticket is not None:
            request = self._open_requests.add(event.ticket, event.deadline)
        match desired.template:
            case Subscribe(topic=topic, pattern=pattern, queue=queue):
                effects.append(Send(Unsubscribe(request, topic, pattern, queue)))
            case Register(function=function):
                effects.append(Send(Unregister(request, function)))
        return effects

    def forget(self, ticket: Ticket) -> None:
        """Give this ticket no answer. Its subscription or function stays."""
        for desired in self._by_key.values():
            if ticket in desired.tickets:
                del desired.tickets[ticket]
                return

    def _request(self, key: DesiredKey, desired: _Desired) -> Subscribe | Register:
        desired.is_sent = True
        desired.request = self._open_requests.next_number()
        self.unanswered[desired.request] = key
        # Only a waiting caller needs `sync`. After a reconnection, it is enough to be active at this gateway.
        sync = desired.template.sync and bool(desired.tickets)
        return replace(desired.template, request=desired.request, sync=sync)

    # --- the gateway's answers to the requests in `unanswered`

    def was_active(self, request: int) -> bool:
        """Whether this is the latest request of a subscription or function that a gateway has acknowledged before."""
        desired = self._waiting_for(request)
        return desired is not None and desired.was_active

    def acknowledged(self, request: int, guarantee: str) -> list[Effect]:
        """Handle an ACK."""
        desired = self._waiting_for(request)
        del self.unanswered[request]
        if desired is None:
            return []
        desired.request = 0
        desired.was_active = True
        return desired.settle(guarantee=guarantee)

    def refused(self, request: int, error: MajulaError, *, is_restoring: bool) -> list[Effect]:
        """Handle an ERROR."""
        desired = self._waiting_for(request)
        key = self.unanswered.pop(request)
        if desired is None:
            return []
        if not desired.was_active:
            del self._by_key[key]
        elif is_restoring:
            return self.withdraw(key, error)
        # After a refused second request, which asked for `sync` or retained values, the first one still applies.
        desired.request = 0
        return desired.settle(error=error)

    def withdraw(self, key: DesiredKey, error: MajulaError) -> list[Effect]:
        """Drop a subscription or function that the gateway no longer allows, and report that."""
        desired = self._by_key.pop(key, None)
        if desired is None:
            return []
        return [*desired.settle(error=error), Withdrawn(key, error)]

    def _waiting_for(self, request: int) -> _Desired | None:
        """Return the entry of a request, or None if the program has removed it or requested it again since."""
        desired = self._by_key.get(self.unanswered[request])
        if desired is None or desired.request != request:
            return None
        return desired

    # --- sessions and time

    def restore(self) -> list[Effect]:
        """Request everything from the gateway of a new session."""
        held_topics = self._held_topics()
        effects: list[Effect] = []
        for key, desired in self._by_key.items():
            header = self._request(key, desired)
            if isinstance(header, Subscribe) and header.retained:
                topics = held_topics.get((header.topic, header.pattern, header.queue), ())
                # Its retained values may have been removed meanwhile. It can hold some although it was never active,
                # because with `sync` they come before the acknowledgement.
                if desired.was_active or topics:
                    header = replace(header, removals=True, held=held_within_bounds(topics))
            effects.append(Send(header))
        return effects

    def end_session(self) -> None:
        """Forget what the gateway was told. The callers go on waiting, for the next session."""
        self.unanswered.clear()
        for desired in self._by_key.values():
            desired.is_sent = False
            desired.request = 0

    def close(self, error: MajulaError) -> list[Effect]:
        """Drop everything, and fail the waiting callers."""
        effects: list[Effect] = []
        for desired in self._by_key.values():
            effects += desired.settle(error=error)
        self._by_key.clear()
        return effects

    def expire(self, now: float, error: MajulaError) -> list[Effect]:
        """Fail the callers whose deadlines have come. Their subscriptions and functions stay."""
        effects: list[Effect] = []
        for desired in self._by_key.values():
            expired = [ticket for ticket, deadline in desired.tickets.items() if deadline <= now]
            for ticket in expired:
                del desired.tickets[ticket]
                effects.append(Settle(ticket, error=error))
        return effects

    def next_deadline(self) -> float:
        """Return the earliest deadline of a caller, or infinity if none waits."""
        return min((deadline for desired in self._by_key.values() for deadline in desired.tickets.values()), default=inf)
