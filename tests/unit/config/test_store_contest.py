"""How nodes that want one store at the same moment decide who gets it."""

from __future__ import annotations

from random import Random

import pytest

from majula.config import load_node_config
from majula.config.changes.rival_stores import StoreContest, configured_claims
from majula.errors import Conflict, Unavailable
from majula.messages.config import StoreClaim

JOBS = "[{name: jobs}]"
ON_NATS = "[{name: jobs, engine: nats}]"
COMMON = f'token: {"t0k3n" * 8}\nnats: {{servers: ["nats://127.0.0.1:4222"], site: s}}'
LINKED = 'channels: [{type: client, protocol: tcp, remote_addr: "127.0.0.1:9"}]'


@pytest.fixture
def config_of(tmp_path):
    def load(node, stores, more=LINKED):
        path = tmp_path / "node.yaml"
        path.write_text(f"node_id: {node}\n{COMMON}\nstores: {stores}\n{more}\n")
        return load_node_config(path).config

    return load


@pytest.fixture
def contest_of(config_of):
    def begin(stores=JOBS, more=LINKED, *, is_dry=False):
        return StoreContest(config_of("b", "[]", more), config_of("b", stores, more), is_dry=is_dry)

    return begin


def claim(node, state="wanted", *, store="jobs", engine="sqlite"):
    return StoreClaim(f"@store.{store}.append", node, f"queue in {engine}", state)


def test_store_and_its_dead_letters_are_claimed_before_the_change_goes_on(contest_of):
    contest = contest_of()
    assert contest.next_step([]) == "claim"
    assert contest.claims == (claim("b"), claim("b", store="jobs-dead")) and contest.needs_acknowledgement
    assert contest.next_step([]) == "proceed"
    contest.give_up()


@pytest.mark.parametrize(("rival", "step"), [("a", "withdraw"), ("c", "wait")])
def test_higher_id_withdraws_and_goes_on_if_its_rival_fails(contest_of, rival, step):
    contest = contest_of()
    contest.next_step([])
    assert contest.next_step([claim(rival)]) == step
    assert contest.next_step([]) == ("claim" if step == "withdraw" else "proceed")


@pytest.mark.parametrize("state", ["configured", "offered"])
def test_loser_is_told_the_winner(contest_of, state):
    with pytest.raises(Conflict, match="the node c offers the store jobs ") as raised:
        contest_of().next_step([claim("c", state)])
    assert raised.value.detail == {"store": "jobs", "node": "c"}


def test_rival_that_never_decides_is_not_overrun(contest_of):
    contest = contest_of()
    assert (contest.next_step([claim("c")]), contest.claims) == ("wait", ())
    with pytest.raises(Unavailable, match="the node c is creating the store jobs too"):
        contest.give_up()


def test_dry_run_claims_nothing_and_waits_for_nobody_but_sees_a_winner(contest_of):
    contest = contest_of(is_dry=True)
    assert (contest.next_step([claim("a")]), contest.claims) == ("proceed", ())
    with pytest.raises(Conflict):
        contest.next_step([claim("a", "configured")])


def test_lone_node_and_local_store_have_nothing_to_decide(contest_of):
    assert contest_of(more="").functions == contest_of("[{name: jobs, local: true}]").functions == ()


def test_replicas_on_jetstream_wait_for_nobody(contest_of):
    contest = contest_of(ON_NATS)
    others = [claim("a", engine="nats"), claim("c", "configured", engine="nats")]
    assert [contest.next_step(others), contest.next_step(others)] == ["claim", "proceed"]
    assert not contest.needs_acknowledgement


def test_claims_of_a_node_that_may_not_offer_the_store_do_not_count(contest_of):
    contest = contest_of(more=f"{LINKED}\nmesh: {{remote_policy: [{{nodes: ['*'], allow: ['call:*']}}]}}")
    others = [claim("a"), claim("c", "configured")]
    assert [contest.next_step(others), contest.next_step(others)] == ["claim", "proceed"]


def test_exactly_one_of_three_nodes_wins_in_any_order_of_steps_and_deliveries(config_of):
    configs = {node: (config_of(node, "[]"), config_of(node, JOBS)) for node in "abc"}
    for seed in range(500):
        assert len(winners(configs, Random(seed))) == 1, f"seed {seed}"


def winners(configs, random):
    """Let the nodes step in random order. Claims travel in order, and a node that has claimed waits until all have arrived."""
    contests = {node: StoreContest(*pair, is_dry=False) for node, pair in configs.items()}
    under_way = {(sender, receiver): [] for sender in configs for receiver in configs if sender != receiver}
    arrived = dict.fromkeys(under_way, ())
    claiming, won = set(), []
    for _ in range(10_000):
        if not contests:
            return won
        way = random.choice(list(under_way))
        if under_way[way] and random.random() < 0.3:
            arrived[way] = under_way[way].pop(0)

        node = random.choice(list(contests))
        outgoing = [queue for (sender, _), queue in under_way.items() if sender == node]
        if node in claiming and any(outgoing):
            continue
        claiming.discard(node)
        try:
            step = contests[node].next_step([one for way, claims in arrived.items() if way[1] == node for one in claims])
        except Conflict:
            step, claims = "lost", ()
        else:
            claims = configured_claims(configs[node][1]) if step == "proceed" else contests[node].claims
        if step != "wait":
            for queue in outgoing:
                queue.append(claims)
        if step == "claim":
            claiming.add(node)
        if step == "proceed":
            won.append(node)
        if step in ("proceed", "lost"):
            del contests[node]
    raise AssertionError("the nodes have not decided")
