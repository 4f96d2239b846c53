"""The reports of a gateway about its clients."""

from __future__ import annotations

import pytest

from majula.gateway.client_reports import MAX_CHECKED
from majula.gateway.session import Session
from majula.messages.telemetry import ClientFigures, ReportClients

from .world import Node


def report(node: Node, *, is_first: bool = False) -> ClientFigures:
    """Ask for the clients whose figures are older than a second."""
    return node.switches[0].client_reports.report(ReportClients(1, is_first, node.now - 1.0), node.now)


def ids(figures: ClientFigures) -> list[str]:
    return sorted(figure.client_id for figure in figures.changed)


def test_client_is_reported_when_it_arrives_changes_and_falls_silent() -> None:
    node = Node()
    client = node.client("c1")
    node.client("label", is_claimed=False)
    (arrived,) = report(node).changed
    client.publish("a", b"x")
    for rate in (0.5, 0.0):
        node.advance(2.0)
        (figure,) = report(node).changed
        assert (figure.received_messages, figure.received_per_s, figure.since) == (1, rate, arrived.since)
    node.advance(2.0)
    assert ids(report(node)) == []


def test_departure_is_reported_once_and_only_for_a_reported_client() -> None:
    node = Node()
    client = node.client("c1")
    report(node)
    client.leave()
    node.client("c2").leave()
    assert report(node) == ClientFigures(1, (), gone=(client.session.number,))
    assert report(node).gone == ()


def test_first_report_has_the_present_clients_and_no_departures() -> None:
    node = Node()
    node.client("c1")
    leaving = node.client("c2")
    report(node)
    leaving.leave()
    figures = report(node, is_first=True)
    assert (ids(figures), figures.gone) == (["c1"], ())


def test_crowd_is_reported_in_portions_when_it_arrives_after_a_restart_and_when_it_leaves() -> None:
    node = Node()
    clients = [node.client(f"c{number:03}") for number in range(MAX_CHECKED + 1)]
    portions = [(MAX_CHECKED, True), (1, False)]
    for is_first in (False, True):
        reports = [report(node, is_first=is_first), report(node)]
        assert [(len(figures.changed), figures.has_more) for figures in reports] == portions
        assert sorted(ids(reports[0]) + ids(reports[1])) == [client.session.client_id for client in clients]
    for client in clients:
        client.leave()
    assert [(len(figures.gone), figures.has_more) for figures in (report(node), report(node))] == portions


def test_arrival_checks_no_other_client_and_idle_clients_are_checked_in_portions(monkeypatch: pytest.MonkeyPatch) -> None:
    node = Node()
    for number in range(MAX_CHECKED):
        node.client(f"c{number}")
    report(node)
    checked: set[str] = set()
    statistics = Session.statistics
    monkeypatch.setattr(Session, "statistics", lambda session: checked.add(session.client_id) or statistics(session))
    node.client("new")
    assert (ids(report(node)), checked) == (["new"], {"new"})

    checked.clear()
    node.advance(2.0)
    assert report(node) == ClientFigures(1, (), has_more=True)
    assert len(checked) == MAX_CHECKED
