"""Local parts joined with the tables of other nodes: two tables out, one more in, and acknowledgements of both sides."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from majula import roles
from majula.tables import Changed, CompleteVersion
from majula.tables.exchange import TableExchange
from majula.tables.gathering import GATHER_S, Changes
from majula.tables.mesh import mesh_key, split_mesh_key

from .office import Names, Office

FAR = mesh_key("n2", "a")


class MeshNames(Names):
    """Who has a key: gateways here, then other nodes."""

    def __init__(self) -> None:
        super().__init__()
        self.nodes: dict[str, set[str]] = {}

    def for_mesh(self, key: str) -> bytes | None:
        return ",".join(sorted(self.owners.get(key, ()))).encode() or None

    def apply_mesh(self, entries: Mapping[str, bytes], removed: Iterable[str]) -> Changes:
        keys = []
        for mesh in (*entries, *removed):
            node, key = split_mesh_key(mesh)
            if mesh in entries:
                self.nodes.setdefault(key, set()).add(node)
            else:
                self.nodes.setdefault(key, set()).discard(node)
            keys.append(key)
        return {key: self._value(key) for key in keys}

    def _value(self, key: str) -> bytes | None:
        return ",".join([*sorted(self.owners.get(key, ())), *sorted(self.nodes.get(key, ()))]).encode() or None


class MeshOffice(Office):
    """With a router: what it says of other nodes is `mesh`, and it confirms when `agrees` is called."""

    def join(self, role: str, incarnation: int = 1) -> TableExchange:
        if role in {"owner", roles.ROUTER}:
            exchange = TableExchange(role=role, incarnation=incarnation, random32=7, now=self.now)
            if role == roles.ROUTER:
                self.mesh = exchange.publish("mesh.what", to="owner")
                exchange.hold("node.what", of="owner", is_relay=True)
            else:
                exchange.gather_with_nodes("parts", of="gateway:", into="merged", merge=MeshNames(), mesh="what")
                self.kept = exchange.recover("kept", of="gateway:")
            self.actors[role], self.registry[role] = exchange, f"{role}@{incarnation}"
            return exchange
        return super().join(role, incarnation)

    def complete(self) -> list[CompleteVersion]:
        return self.actors[roles.ROUTER].take_complete()

    def agrees(self) -> None:
        """The router says that all that it has is in force everywhere."""
        for complete in self.complete():
            self.run(roles.ROUTER, self.actors[roles.ROUTER].acknowledge(complete))
        self.deliver()

    def tells(self, key: str, token: int = 0) -> None:
        """The router says that another node has this."""
        self.mesh.put(key, b"1", self.now)
        self.run(roles.ROUTER, self.actors[roles.ROUTER].confirm("mesh.what", token or 77, self.now))
        self.deliver()


def mesh_office(gateways: int = 2, *, without: str = "") -> MeshOffice:
    office = MeshOffice()
    for role in (*(f"gateway:{n}" for n in range(1, gateways + 1)), roles.ROUTER, "owner"):
        if role != without:
            office.join(role)
    office.introduce()
    return office


def test_what_local_parts_say_goes_to_the_router_without_what_other_nodes_say() -> None:
    node = mesh_office()
    node.tells(FAR)
    node.put("gateway:1", "a")
    assert node.merged("gateway:2") == {"a": b"gateway:1,n2"}
    assert dict(node.actors[roles.ROUTER].held("node.what")) == {"a": b"gateway:1"}


def test_token_waits_for_the_router_and_for_the_other_gateway() -> None:
    node = mesh_office()
    node.agrees()
    node.put("gateway:1", "a")
    assert node.tokens() == []
    node.agrees()
    assert node.tokens() == [("gateway:1", True)]
    node.held = {"gateway:2"}
    node.put("gateway:1", "b")
    node.agrees()
    assert node.tokens() == [("gateway:1", True)]
    node.held = set()
    node.deliver()
    assert node.tokens() == [("gateway:1", True)] * 2


def test_token_that_changes_nothing_asks_the_router_anew() -> None:
    node = mesh_office()
    node.put("gateway:1", "a")
    node.agrees()
    node.put("gateway:2", "x")
    node.agrees()
    assert node.complete() == []
    node.run("gateway:1", node.actors["gateway:1"].confirm("parts", 9, node.now))
    node.deliver()
    assert [complete.is_urgent for complete in node.complete()] == [True], "a node may have come since it confirmed this"
    assert node.tokens() == [("gateway:1", True), ("gateway:2", True)]


def test_token_waits_where_there_is_no_router() -> None:
    node = mesh_office(without=roles.ROUTER)
    node.put("gateway:1", "a")
    assert node.tokens() == []
    node.join(roles.ROUTER)
    node.introduce()
    node.agrees()
    assert node.tokens() == [("gateway:1", True)]


def test_word_of_a_former_router_counts_for_nothing() -> None:
    node = mesh_office()
    node.put("gateway:1", "a")
    node.leave(roles.ROUTER)
    node.join(roles.ROUTER, 2)
    node.introduce()
    assert node.tokens() == []
    node.agrees()
    assert node.tokens() == [("gateway:1", True)]


def test_what_another_node_has_is_acknowledged_when_every_gateway_has_it() -> None:
    node = mesh_office()
    node.held = {"gateway:2"}
    node.tells(FAR, token=5)
    assert node.tokens() == []
    node.held = set()
    node.deliver()
    assert node.tokens() == [(roles.ROUTER, True)]
    assert node.merged("gateway:2") == {"a": b"n2"}


def test_what_other_nodes_have_stays_while_the_router_is_away_and_is_corrected_by_the_next() -> None:
    node = mesh_office()
    node.tells(FAR)
    node.leave(roles.ROUTER)
    assert node.merged("gateway:1") == {"a": b"n2"}
    node.join(roles.ROUTER, 2)
    node.introduce()
    node.tick(0.01)
    assert node.merged("gateway:1") == {}


def test_lost_gateway_leaves_what_other_nodes_have() -> None:
    node = mesh_office()
    node.tells(FAR)
    node.put("gateway:2", "a")
    node.leave("gateway:2")
    node.tick(0.1)
    assert node.merged("gateway:1") == {"a": b"n2"}
    assert dict(node.actors[roles.ROUTER].held("node.what")) == {}


def test_restarted_owner_opens_when_it_has_heard_of_other_nodes_too() -> None:
    node = mesh_office()
    node.tells(FAR)
    node.leave("owner")
    node.held = {roles.ROUTER}
    node.join("owner", 2)
    node.introduce()
    node.tick(1.0)
    assert not node.actors["gateway:1"].is_current("merged")
    node.held = set()
    node.deliver()
    assert node.actors["gateway:1"].is_current("merged")
    assert node.merged("gateway:1") == {"a": b"n2"}
    removed = [news.removed for role, news in node.news if role == "gateway:1" and isinstance(news, Changed)]
    assert not any(removed), "nothing was ever missing"


def test_restarted_owner_waits_for_a_router_that_is_down() -> None:
    node = mesh_office()
    node.tells(FAR)
    node.leave("owner")
    node.leave(roles.ROUTER)
    node.join("owner", 2)
    node.introduce()
    node.tick(1.0)
    assert node.merged("gateway:1") == {"a": b"n2"}
    node.join(roles.ROUTER, 2)
    node.introduce()
    assert node.actors["gateway:1"].is_current("merged")


def test_first_life_of_an_owner_opens_without_the_router() -> None:
    node = mesh_office(without="owner")
    node.held = {roles.ROUTER}
    node.join("owner", 1)
    node.introduce()
    assert node.actors["gateway:1"].is_current("merged")


def test_version_of_a_former_router_is_not_confirmed_to_the_next() -> None:
    node = mesh_office()
    for key in "abcde":
        node.tells(mesh_key("n2", key))
    node.held = {"gateway:2"}
    node.tells(FAR, token=5)
    node.leave(roles.ROUTER)
    node.join(roles.ROUTER, 2)
    node.introduce()
    node.news.clear()
    node.tells(FAR, token=6)
    node.held = set()
    node.deliver()
    assert node.tokens() == [(roles.ROUTER, True)]
    assert node.merged("gateway:2") == {"a": b"n2"}


def test_restarted_owner_opens_in_time_though_the_router_is_silent() -> None:
    node = mesh_office()
    node.leave("owner")
    node.held = {roles.ROUTER}
    node.join("owner", 2)
    node.introduce()
    node.tick(GATHER_S + 0.1)
    assert node.actors["gateway:1"].is_current("merged")


def test_router_learns_that_somebody_waits_though_the_owner_was_not_open_yet() -> None:
    node = mesh_office()
    node.agrees()
    node.leave("owner")
    node.put("gateway:1", "a")
    node.held = {roles.ROUTER}
    node.join("owner", 2)
    node.introduce()
    node.held = set()
    node.deliver()
    assert [complete.is_urgent for complete in node.complete()] == [True], (
        "else it asks no other node, and nothing is ever in force"
    )


def test_next_router_learns_that_somebody_waits() -> None:
    node = mesh_office()
    node.agrees()
    node.put("gateway:1", "a")
    node.leave(roles.ROUTER)
    node.join(roles.ROUTER, 2)
    node.introduce()
    assert [complete.is_urgent for complete in node.complete()] == [True]


def test_next_router_is_not_hurried_where_nobody_waits() -> None:
    node = mesh_office()
    node.put("gateway:1", "a")
    node.agrees()
    node.leave(roles.ROUTER)
    node.join(roles.ROUTER, 2)
    node.introduce()
    assert [complete.is_urgent for complete in node.complete()] == [False]


def test_what_came_level_is_named_once_though_nothing_changed_in_it() -> None:
    node = mesh_office()
    assert [complete.table for complete in node.complete()] == ["node.what"]
    assert node.complete() == []
