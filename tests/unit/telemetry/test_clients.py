"""The list of clients: what gateways tell, and what is made of it."""

from __future__ import annotations

from typing import Any

import pytest

from majula.messages.telemetry import ClientFigure, ClientFigures
from majula.routing.operations import ClientsRequest
from majula.telemetry.clients import ClientStatistics

ALL = ClientsRequest()
GATEWAY = "gateway:1"


def told(*changed: ClientFigure, gone: tuple[int, ...] = ()) -> ClientFigures:
    return ClientFigures(number=1, changed=changed, gone=gone)


def client(number: int = 1, **fields: Any) -> ClientFigure:
    return ClientFigure(number=number, client_id=fields.pop("client_id", f"c{number}"), surface="native", **fields)


def names(statistics: ClientStatistics, request: ClientsRequest = ALL) -> list[str]:
    return [line.client for line in statistics.answer(request).clients]


def test_clients_of_all_gateways_are_listed_by_id() -> None:
    statistics = ClientStatistics("n1")
    statistics.update("gateway:2", told(client(1, client_id="b"), client(2, client_id="a")))
    statistics.update("gateway:1", told(client(1, client_id="c")))
    assert names(statistics) == ["a", "b", "c"]


def test_client_that_has_gone_is_listed_no_more() -> None:
    statistics = ClientStatistics("n1")
    statistics.update(GATEWAY, told(client(1), client(2)))
    statistics.update(GATEWAY, told(gone=(1,)))
    assert names(statistics) == ["c2"]


def test_clients_of_a_gateway_that_is_away_are_not_there() -> None:
    statistics = ClientStatistics("n1")
    statistics.update(GATEWAY, told(client(1)))
    statistics.forget(GATEWAY)
    assert names(statistics) == []


def test_page_after_an_id_skips_nobody_when_earlier_clients_leave() -> None:
    statistics = ClientStatistics("n1")
    statistics.update(GATEWAY, told(*map(client, range(1, 6))))
    assert names(statistics, ClientsRequest(limit=2)) == ["c1", "c2"]
    assert names(statistics, ClientsRequest(limit=2, after="c2")) == ["c3", "c4"]
    statistics.update(GATEWAY, told(gone=(1, 2)))
    assert names(statistics, ClientsRequest(limit=2, after="c2")) == ["c3", "c4"]


def test_one_client_is_found_by_its_id_with_its_newest_figures() -> None:
    statistics = ClientStatistics("n1")
    statistics.update(GATEWAY, told(client(1), client(2), client(20)))
    statistics.update(GATEWAY, told(client(2, sent_per_s=1 / 3)))
    page = statistics.answer(ClientsRequest(client="c2"))
    assert ([(line.client, line.sent_per_s) for line in page.clients], page.of) == ([("c2", 0.3)], 1)


def test_client_is_not_slow_after_it_has_caught_up_or_left_or_lost_its_gateway() -> None:
    statistics = ClientStatistics("n1")
    statistics.update(GATEWAY, told(*(client(number, is_slow=True) for number in (1, 2, 3))))
    statistics.update("gateway:2", told(client(4, is_slow=True)))
    statistics.update(GATEWAY, told(client(1), gone=(2,)))
    statistics.forget("gateway:2")
    assert [slow.client for slow in statistics.slow()] == ["c3"]


@pytest.mark.slow
def test_pages_say_how_many_there_are() -> None:
    statistics = ClientStatistics("n1")
    statistics.update(GATEWAY, told(*(client(number, client_id=f"c{number:04}") for number in range(3_000))))
    page = statistics.answer(ClientsRequest(offset=2_999, limit=5_000))
    assert ([line.client for line in page.clients], page.of) == (["c2999"], 3_000)
    assert len(statistics.answer(ClientsRequest(limit=5_000)).clients) == 1_024


def test_clients_of_another_node_are_none_of_ours() -> None:
    statistics = ClientStatistics("n1")
    statistics.update(GATEWAY, told(client()))
    assert (names(statistics, ClientsRequest(node="n2")), names(statistics, ClientsRequest(node="n1"))) == ([], ["c1"])


def test_slow_clients_are_named_the_worst_first() -> None:
    statistics = ClientStatistics("n1")
    statistics.update(
        GATEWAY, told(client(1), client(2, is_slow=True, dropped_messages=1), client(3, is_slow=True, dropped_messages=9))
    )
    assert [slow.client for slow in statistics.slow()] == ["c3", "c2"]
