"""Real workers, beat and Flower at one node."""

import json
import threading
import urllib.request

import pytest
from celery import chord, group

from majula.store.operations import MAX_UNSETTLED
from majula.testing import free_ports
from tests.cluster.adapters.celery_rig import Application
from tests.waiting import TIMEOUT_S, block_until

pytestmark = pytest.mark.compact


@pytest.fixture
def application(tmp_path):
    with Application(tmp_path) as made:
        yield made


def ask(app, method, name="one"):
    return getattr(app.control.inspect([f"{name}@test"], timeout=TIMEOUT_S), method)()[f"{name}@test"]


@pytest.mark.parametrize("pool", ["prefork", "threads", "solo", "gevent"])
def test_each_pool_runs_routed_delayed_and_retried_tasks_and_answers_by_rpc(application, node, client, pool):
    application.settings = {"result_backend": "rpc://", "task_routes": {"third_time": {"queue": "slow.jobs"}}}
    worker = application.worker(node, f"--pool={pool}", "--queues=celery,slow.jobs")
    app = application.sender(node)
    results = [app.send_task("add", [1, 2]), app.send_task("add", [3, 4], countdown=0.2), app.send_task("third_time")]
    assert [result.get(TIMEOUT_S) for result in results] == [3, 7, 2]
    polled = app.send_task("note_late", ["late"])
    block_until(polled.successful)
    assert ask(app, "ping") == {"ok": "pong"}
    worker.stop()
    assert application.ledger() == ["third time by slow.jobs", "late"]
    assert not [store for store in client.stores().stores if store.name.startswith(application.prefix) and store.messages]
    assert "Traceback" not in worker.output and "unsupported" not in worker.output


@pytest.mark.parametrize("end", ["killed", "deployed"])
def test_successor_of_a_worker_with_all_the_leases_it_may_hold_gets_tasks_at_once(application, node, client, end):
    client.create_store(f"{application.prefix}-celery", ack_s=3_600)
    app = application.sender(node)
    for _ in range(MAX_UNSETTLED):
        app.send_task("hold", ["gate"])
    old = application.worker(node, "--pool=threads", "--prefetch-multiplier=600", name="old")
    block_until(lambda: old.output.count(" received") == MAX_UNSETTLED)  # it would hand back those on their way
    application.until_noted("gate begun")
    app.send_task("note", ["new"])
    if end == "killed":
        old.kill()
    else:
        old.process.terminate()  # it waits for its running tasks
    application.worker(node, "--pool=threads", name="new")
    application.until_noted("new")
    assert "gate again" not in application.ledger()


def test_a_database_keeps_the_results_of_chords_and_rpc_refuses_them(application, node):
    application.settings = {"result_backend": f"db+sqlite:///{application.folder}/results.sqlite3"}
    app = application.sender(node)
    assert app.AsyncResult("unknown").state == "PENDING"  # it makes the tables, for which the children would race
    application.worker(node)
    sums = group(app.signature("add", (number, number)) for number in range(4))
    result = chord(sums, app=app)(app.signature("total"))
    assert result.get(TIMEOUT_S, interval=0.05) == 12
    assert application.sender(node).AsyncResult(result.id).result == 12
    application.settings = {"result_backend": "rpc://"}
    app = application.sender(node)
    with pytest.raises(NotImplementedError, match="does not support chords"):
        chord([app.signature("add", (1, 1))], app=app)(app.signature("total"))


def test_a_retry_returns_to_a_queue_on_an_exchange_of_its_own(application, node):
    queues = {"celery": {}, "feeds": {"exchange": "media", "exchange_type": "topic", "routing_key": "feed.#"}}
    application.settings = {"task_queues": queues}
    application.worker(node)
    application.sender(node).send_task("third_time", queue="feeds", routing_key="feed.import")
    application.until_noted("third time by feed.import")


def test_rejected_unregistered_and_deadly_tasks_become_dead_letters_with_a_reason(application, node, client):
    name = f"{application.prefix}-celery"
    client.create_store(name, attempts=2)
    application.worker(node)
    for task in ("refuse", "unheard_of", "die"):
        application.sender(node).send_task(task)
    block_until(lambda: len(client.store(f"{name}-dead").peek()) == 3)
    reasons = {letter.topic: letter.headers["Majula-Error"] for letter in client.store(f"{name}-dead").peek()}
    assert "has rejected it" in reasons["refuse"] and "unregistered" in reasons["unheard_of"]
    assert "requeued it too often" in reasons["die"] and application.ledger() == ["dying"] * 2


def test_a_task_that_blocks_the_worker_keeps_its_lease(application, node, client):
    name = f"{application.prefix}-celery"
    client.create_store(name, ack_s=6)
    application.worker(node, "--pool=solo")
    application.sender(node).send_task("hold", ["gate"])
    application.until_noted("gate begun")
    assert client.store(name).fetch("celery", wait_s=8) == []


def test_a_worker_that_starts_later_learns_of_a_revoked_task_from_the_others(application, node):
    app = application.sender(node)
    revoked = app.send_task("note", ["revoked"], queue="later")
    app.send_task("note", ["next"], queue="later")
    application.worker(node, "--pool=solo")
    app.control.revoke(revoked.id, reply=True, limit=1, timeout=TIMEOUT_S)
    later = application.worker(node, "--pool=solo", "--queues=later", name="two", mingles=True)
    application.until_noted("next")
    assert application.ledger() == ["next"] and "Discarding revoked task" in later.output


def test_the_tasks_of_beat_appear_as_events_and_in_flower(application, node):
    application.settings = {"beat_schedule": {"tick": {"task": "note", "schedule": 0.5, "args": ["tick"]}}}
    application.worker(node, "--pool=threads", "--task-events")
    (port,) = free_ports(1)
    flower = application.command(node, "flower", "--address=127.0.0.1", f"--port={port}", "--basic-auth=a:b")
    application.command(node, "beat")
    app, succeeded = application.sender(node), threading.Event()
    with app.connection() as connection:
        receiver = app.events.Receiver(connection, handlers={"task-succeeded": lambda _: succeeded.set()})
        next(filter(lambda _: succeeded.is_set(), receiver.itercapture(timeout=TIMEOUT_S)), None)
    assert succeeded.is_set()
    flower.until_said("Connected to majula://")
    request = urllib.request.Request(f"http://127.0.0.1:{port}/api/tasks?state=SUCCESS", headers={"Authorization": "Basic YTpi"})

    def tasks_in_flower():
        with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(request) as answer:
            return [task for task in json.load(answer).values() if task["name"]]

    assert block_until(tasks_in_flower)[0]["name"] == "note"


def test_the_scopes_of_the_guide_suffice_and_no_token_is_shown(application, node, client):
    store, topics = f"{application.prefix}-celery", f"{application.prefix}-kombu.>"
    client.create_store(store)
    sending = client.create_token([f"call:@store.{store}.append"]).secret
    working = client.create_token([f"call:@store.{store}.>", f"publish:{topics}", f"subscribe:{topics}"])
    worker = application.worker(node, "--pool=solo", "--loglevel=DEBUG", address=node.url(), token=working.secret)
    application.sender(node, address=node.url(), token=sending).send_task("note", ["scoped"])
    application.until_noted("scoped")
    app = application.sender(node)
    shown = worker.output + repr([ask(app, method) for method in ("stats", "conf", "report")])
    assert "transport:   majula://" in shown and working.secret not in shown
    client.revoke_token(working.token.id)
    assert worker.process.wait(TIMEOUT_S) != 0
    assert "Unauthorized" in worker.output and working.secret not in worker.output
