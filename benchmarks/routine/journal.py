"""The records of the programs around one event, and the errors and pauses that follow from them."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator, Sequence
from itertools import pairwise

import msgspec

from benchmarks.routine.features import FEATURES, MACHINES
from benchmarks.routine.routes import ROUTES, Rerouted
from tests.netns.long_run.ledger import Ledger
from tests.netns.long_run.records import Attempt, Broken, Confirmed, Duty, Found, Record

NOTICED_S = 1.0
"""A shorter pause does not count as late: the pace of the load and a busy machine cause such pauses too."""
NEVER_EXCUSED = ("wrong", "repeated", "reordered", "never_resumed", "no_work")

_Span = tuple[float, float]


class Told(msgspec.Struct, frozen=True, tag=True):
    """A record: the program's node has told it that so many publications are lost. The count includes those of other topics."""

    count: int


class Figures(msgspec.Struct, frozen=True, kw_only=True):
    """The figures of one feature around one event.

    Attributes:
        done: the uses that worked; for displays and watches, the items that arrived.
        errors: the counts of exceptions by their code, of HTTP statuses other than 200, and of these kinds:
            `lost`: a confirmed job, message, publication or key has not reached a receiver, or a display lacks the last value.
            `repeated`: a job or a POST was carried out twice, or a message, publication or key has arrived twice.
            `reordered`: a publication has arrived right after a later one of its sender.
            `wrong`: a wrong result, a stream that ends early without an error, a display that goes back, or two lock holders.
            `no_work`, `never_resumed`: the feature has not worked at some machine before the event, or after it.
        examples: the first error of each code.
        pause_s: the longest time without a success at one machine or between two, or the longest wait of one use or item.
        late_s: "ended after ready", from the end of the event to the end of the last pause of a second or more. It is None
            without such a pause. A busy machine causes such pauses by itself, first for the lock.
        resumed_s: "works again", from the end of the event until a new use has worked at each machine, and a new item has reached
            each receiver. If a later use fails, the time lasts until that one. It is None if the feature never resumes.
        errors_at_home: the failed uses of that machine, which `errors` counts too.
        notices: how often a subscriber was told of lost publications.
        untold: the lost publications beyond the number that their subscriber was told.
    """

    done: int
    errors: dict[str, int]
    examples: dict[str, str]
    pause_s: float
    late_s: float | None
    resumed_s: float | None = None
    errors_at_home: dict[str, int] = {}
    notices: int = 0
    untold: int = 0

    @property
    def error_count(self) -> int:
        return sum(self.errors.values())


class Journal:
    """Times are those of the monotonic clock at which the records were read. features: those that the programs use."""

    def __init__(self, features: Sequence[str] = tuple(FEATURES)) -> None:
        self.features = features
        self._uses: dict[tuple[str, str], list[_Span]] = defaultdict(list)  # by feature and machine
        self._confirmed_at: dict[tuple[str, str], dict[str, float]] = defaultdict(dict)  # likewise, and then by item
        self._found_at: dict[tuple[str, str], dict[str, float]] = defaultdict(dict)
        self._errors: dict[str, list[tuple[str, str]]] = defaultdict(list)  # code and text, by feature
        self._errors_at_home: dict[str, Counter[str]] = defaultdict(Counter)
        self._failed_at: dict[str, list[float]] = defaultdict(list)  # when the failed uses began
        self._rerouted_at: dict[tuple[str, str], list[float]] = {route: [] for route in ROUTES}
        self._told: dict[str, list[int]] = defaultdict(list)  # the count of each notice, by machine
        self._duties = Ledger()

    def add(self, machine: str, record: Record | Rerouted | Told, now: float) -> None:
        match record:
            case Attempt(error=""):
                self._uses[record.feature, machine].append((record.began_at, now - FEATURES[record.feature].work_s))
            case Attempt():
                code, _, text = record.error.partition(": ")
                self._errors[record.feature].append((code, f"at {machine}: {text or code}"))
                self._failed_at[record.feature].append(record.began_at)
                if machine == "home":
                    self._errors_at_home[record.feature][code] += 1
            case Rerouted():
                self._rerouted_at[machine, record.target].append(now)
            case Told():
                self._told[machine].append(record.count)
            case Confirmed():
                self._confirmed_at[record.feature, machine][record.item] = now
            case Found() if record.item in self._found_at[record.feature, machine]:
                self._errors[record.feature].append(("repeated", f"at {machine}: {record.item}"))
            case Found():
                self._found_at[record.feature, machine][record.item] = now
            case Broken():
                feature, _, text = record.what.partition(": ")
                assert feature in FEATURES, record
                self._errors[feature].append(("wrong", f"at {machine}: {text}"))
            case Duty():
                self._duties.add(record)

    def works_since(self, since: float) -> bool:
        """Whether each feature has worked everywhere, in a use that began after this time."""
        return all(_has_begun(spans, since) for feature in self.features for _, spans in self._lanes(feature))

    def has_all_arrived(self) -> bool:
        """Publications may be lost but keep their order, so only the last one of each sender counts."""
        for _, confirmed_at, found_at in self._deliveries("publications"):
            if confirmed_at and next(reversed(confirmed_at)) not in found_at:
                return False
        return not any(any(self._missing(feature)) for feature in self.features if feature != "publications")

    def route_changes(self, began_at: float, stopped_at: float) -> dict[str, int]:
        """How often each route to and from `home` has changed between these times."""
        return {
            f"{source} to {target}": sum(began_at < at <= stopped_at for at in times)
            for (source, target), times in self._rerouted_at.items()
        }

    def figures(self, feature: str, *, began_at: float, over_at: float, stopped_at: float, after_s: float = 0.0) -> Figures:
        """The event lasted from `began_at` to `over_at`, and the load went on until `stopped_at`.

        A feature has resumed only if it has also worked later than `after_s` after the event.
        """
        errors = self._errors[feature] + [("lost", text) for text in self._missing(feature)]
        if feature == "lock":
            errors += [("wrong", overlap) for overlap in self._duties.violations()]
        notices = untold = 0
        if feature == "publications":
            errors += [("reordered", text) for text in self._reordered()]
            notices = sum(len(counts) for counts in self._told.values())
            untold = sum(self._untold(machine) for machine in MACHINES)
        pauses: list[_Span] = []
        for lane, spans in self._lanes(feature):
            ends = sorted(end for _, end in spans)
            if not ends or ends[0] > began_at:
                errors.append(("no_work", lane))
            elif not _has_begun(spans, over_at + after_s):
                errors.append(("never_resumed", lane))
            pauses += [(begin, end) for begin, end in (*spans, *pairwise([*ends, stopped_at])) if end > began_at]
        uses = sum(len(self._uses[feature, machine]) for machine in MACHINES)
        return Figures(
            done=uses if FEATURES[feature].users else sum(len(spans) for _, spans in self._lanes(feature)),
            errors=dict(Counter(code for code, _ in errors)),
            examples=dict(reversed(errors)),
            pause_s=max((end - begin for begin, end in pauses), default=0.0),
            late_s=max((end - over_at for begin, end in pauses if end - begin >= NOTICED_S), default=None),
            resumed_s=self._resumed_s(feature, over_at),
            errors_at_home=dict(self._errors_at_home[feature]),
            notices=notices,
            untold=untold,
        )

    def _reordered(self) -> Iterator[str]:
        for lane, confirmed_at, found_at in self._deliveries("publications"):
            places = {item: place for place, item in enumerate(confirmed_at)}
            arrivals = [item for item in found_at if item in places]
            for first, second in pairwise(arrivals):
                if places[second] < places[first]:
                    yield f"{lane}: {second} after {first}"

    def _untold(self, receiver: str) -> int:
        found = self._found_at["publications", receiver].keys()
        losses = [len(self._confirmed_at["publications", sender].keys() - found) for sender in MACHINES]
        notices = self._told[receiver]
        # A notice concerns one sender. It counts other topics too, and that surplus must not cover the loss of another sender.
        with_notice = sorted(losses, reverse=True)[: len(notices)]
        return sum(losses) - min(sum(with_notice), sum(notices))

    def _resumed_s(self, feature: str, over_at: float) -> float | None:
        times = [over_at, *self._failed_at[feature]]
        for _, confirmed_at, found_at in self._deliveries(feature):
            times += [at for item, at in confirmed_at.items() if item not in found_at]
        for _, spans in self._lanes(feature):
            if not _has_begun(spans, over_at):
                return None
            times.append(min(end for begin, end in spans if begin > over_at))
        return max(times) - over_at

    def _lanes(self, feature: str) -> Iterator[tuple[str, list[_Span]]]:
        """The successes of each user, and of each pair of sender and receiver. One that works must not hide another."""
        for user in FEATURES[feature].users:
            yield f"at {user}", self._uses[feature, user]
        for lane, confirmed_at, found_at in self._deliveries(feature):
            yield lane, [(min(at, found_at[item]), found_at[item]) for item, at in confirmed_at.items() if item in found_at]

    def _missing(self, feature: str) -> Iterator[str]:
        for lane, confirmed_at, found_at in self._deliveries(feature):
            yield from (f"{lane}: {item}" for item in confirmed_at if item not in found_at)

    def _deliveries(self, feature: str) -> Iterator[tuple[str, dict[str, float], dict[str, float]]]:
        for sender in FEATURES[feature].users or MACHINES:
            for receiver in FEATURES[feature].receivers:
                yield f"from {sender} to {receiver}", self._confirmed_at[feature, sender], self._found_at[feature, receiver]


def _has_begun(spans: list[_Span], since: float) -> bool:
    return any(begin > since for begin, _ in spans)
