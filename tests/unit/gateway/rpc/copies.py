"""A sick and a sound copy of a service, whose calls a test makes one by one."""

import itertools
from collections import Counter

import pytest

from majula.gateway.settings import GatewayLimits
from majula.wire.headers import MSGPACK, Call, Cancel, Fault, Result
from tests.unit.gateway.clients import provider
from tests.unit.gateway.mesh_world import Mesh

NEAR, BESIDE, FAR = ("a", 1), ("a", 2), ("b", 1)
# The sick copy is never farther than the sound one, or it would get no call anyway.
PLACES = {
    "both near": (NEAR, NEAR),
    "sound one at another node": (NEAR, FAR),
    "both at another gateway": (BESIDE, BESIDE),
    "both at another node": (FAR, FAR),
}
each_place = pytest.mark.parametrize("places", PLACES.values(), ids=PLACES)
RAISED = Fault("remote_error", "password=secret", "OSError")


def works(call, arguments):
    return RAISED if arguments == b"bad" else b"result"


def raises(call, arguments):
    return RAISED


def hangs(call, arguments):
    return None


def refuses_with(code, kind=""):
    return lambda call, arguments: Fault(code, "", kind)


class Copy:
    """A provider of `f`, and its connection. Its `handler` returns a result, a fault, or None for no answer."""

    unsent_bytes = 0

    def __init__(self, mesh, name, place, handler, *, function="f"):
        self.node = mesh[place[0]]
        self.client = provider(self.node, name, place[1], function=function)
        self.session = self.client.session
        self.session.askable = self
        self.handler = handler
        self.is_frozen = False
        self.heard_at = self.node.now
        self.calls = []
        self.pings = 0

    def ping(self):
        self.pings += 1
        if not self.is_frozen:
            self.heard_at = self.node.now + 0.001

    def serve(self):
        """Handle the calls that have come, and return whether there were any."""
        calls = [(header, body) for header, body in self.client.frames() if isinstance(header, Call)]
        for call, arguments in calls:
            self.calls.append(call)
            answer = None if self.is_frozen else self.handler(call, arguments)
            if isinstance(answer, Fault):
                self.client.send(Result(call.call, 0, answer))
            elif answer is not None:
                self.client.send(Result(call.call, MSGPACK), answer)
        return bool(calls)


class Service:
    """Two nodes with the copies `sick` and `sound`, and a caller at the first gateway of `a`."""

    def __init__(self, handler, places=(NEAR, FAR), *, function="f", **limits):
        self.mesh = Mesh(2, gateways=2, limits=GatewayLimits(**limits))
        self.function = function
        self.caller = self.mesh["a"].client("caller")
        self.sick = Copy(self.mesh, "sick", places[0], handler, function=function)
        self.sound = Copy(self.mesh, "sound", places[1], works, function=function)
        self.copies = [self.sick, self.sound]
        self._numbers = itertools.count(1)
        self._tenths = 0

    def wait(self, seconds):
        for _ in range(round(10 * seconds)):
            self.mesh.advance(0.1)
            self._tenths += 1
            if self._tenths % 10 == 0:
                for node in self.mesh.nodes.values():
                    for switch in node.switches:
                        switch.calls.outliers.tick(node.now)

    def start(self, arguments=b"", *, caller=None, function="", **fields):
        number = next(self._numbers)
        (caller or self.caller).send(Call(number, function or self.function, **fields), arguments)
        while any([copy.serve() for copy in self.copies]):  # noqa: C419 - each copy gets its turn
            pass
        return number

    def call(self, arguments=b"", *, caller=None, cancel_after_s=None, **fields):
        """Make a call, wait for its end, and return `ok` or the code of its error."""
        caller = caller or self.caller
        number = self.start(arguments, caller=caller, **fields)
        tenths = 0
        while True:
            if answers := caller.headers():
                (answer,) = answers
                return "ok" if answer.fault is None else answer.fault.code
            if cancel_after_s is not None and tenths >= 10 * cancel_after_s:
                caller.send(Cancel(number))
                return "cancelled"
            self.wait(0.1)
            tenths += 1

    def calls(self, count, arguments=b"", **options):
        """Make calls one after the other, with pauses of 0.1 s, and count their outcomes."""
        outcomes = Counter()
        for _ in range(count):
            outcomes[self.call(arguments, **options)] += 1
            self.wait(0.1)
        return outcomes

    def calls_of_sick(self, count, **options):
        before = len(self.sick.calls)
        self.calls(count, **options)
        return len(self.sick.calls) - before

    def held_back(self):
        """The reasons by provider, which all gateways must list alike."""
        switches = [switch for node in self.mesh.nodes.values() for switch in node.switches]
        lists = [switch.calls.listing.list_services(function=self.function) for switch in switches]
        first, *others = [{line.provider: line.held_back for line in lines if line.held_back} for lines in lists]
        assert all(other == first for other in others)
        return first

    def findings(self):
        return [finding.text for finding in self.sick.client.switch.calls.outliers.findings(self.sick.node.now)]

    def figures(self):
        return self.sick.client.switch.calls.outliers.statistics()
