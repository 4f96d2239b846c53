"""The application of the real workers in these tests. Its tasks write to a ledger in the worker's directory."""

import json
import os
import sys
import time
from pathlib import Path

from celery import Celery
from celery.app.control import Inspect
from celery.exceptions import Reject

import majula.celery  # noqa: F401
from tests.waiting import TIMEOUT_S

app = Celery("tests", broker=os.environ["BROKER"])
app.conf.update(json.loads(os.environ["SETTINGS"]))
# A worker that starts waits a second for the others' answers, which a busy machine may miss. Here it waits for one answer.
if "worker" in sys.argv:
    app.control.inspect = lambda timeout, **options: Inspect(app=app, timeout=TIMEOUT_S, limit=1, **options)


def write(line):
    with open("ledger", "a") as ledger:
        ledger.write(f"{line}\n")


@app.task(name="note")
def note(line, seconds=0):
    time.sleep(seconds)
    write(line)


@app.task(name="note_late", acks_late=True)
def note_late(line, seconds=0):
    note(line, seconds)


@app.task(name="hold", bind=True, acks_late=True)
def hold(self, gate):
    """Run until the test makes the file `gate`."""
    write(f"{gate} {'again' if self.request.delivery_info['redelivered'] else 'begun'}")
    while not Path(gate).exists():
        time.sleep(0.05)
    write(f"{gate} ended")


@app.task(name="add")
def add(first, second):
    return first + second


@app.task(name="total")
def total(numbers):
    return sum(numbers)


@app.task(name="third_time", bind=True)
def third_time(self):
    if self.request.retries < 2:
        raise self.retry(countdown=0.1)
    write(f"third time by {self.request.delivery_info['routing_key']}")
    return self.request.retries


@app.task(name="refuse", acks_late=True)
def refuse():
    raise Reject("no", requeue=False)


@app.task(name="die", acks_late=True, reject_on_worker_lost=True)
def die():
    write("dying")
    os._exit(1)
