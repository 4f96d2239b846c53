"""How often a node says how busy it is."""

from __future__ import annotations

import pytest

from majula.routing.link_state import Load, is_news, load_pause_s


@pytest.mark.parametrize(("nodes", "pause_s"), [(1, 1.0), (10, 1.0), (50, 5.0), (1_000, 100.0)])
def test_each_node_hears_ten_changes_of_load_a_second_at_most(nodes, pause_s):
    assert load_pause_s(Load(0.25), Load(0.5), nodes=nodes) == pause_s


@pytest.mark.parametrize(("nodes", "pause_s"), [(2, 1.0), (50, 25.0), (1_000, 300.0)])
def test_figures_for_operators_wait_longer_unless_a_newcomer_needs_a_report(nodes, pause_s):
    told, load = Load(0.5, calls=1), Load(0.5, calls=2)
    assert load_pause_s(told, load, nodes=nodes) == pause_s
    assert load_pause_s(told, load, nodes=nodes, is_awaited=True) == load_pause_s(told, Load(1.0), nodes=nodes)


@pytest.mark.parametrize(("lag_ms", "pause_s"), [(10.0, 5.0), (20.0, 10.0), (5_000.0, 30.0)])
def test_node_that_lags_reports_less_often(lag_ms, pause_s):
    assert load_pause_s(Load(lag_ms / 100, lag_ms=lag_ms), Load(0.0), nodes=50) == pause_s


@pytest.mark.parametrize("told", [None, Load(9.0, lag_ms=900.0, problem="")])
def test_first_report_and_new_problem_wait_a_second_at_most_in_any_mesh(told):
    assert load_pause_s(told, Load(0.5, problem="disk full"), nodes=10_000) == 1.0


def test_lag_alone_is_no_news():
    assert not is_news(Load(0.5, lag_ms=1.0), Load(0.5, lag_ms=45.0))
