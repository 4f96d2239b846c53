"""The two workers of `benchmarks.prefork`: `python -m benchmarks.prefork_worker majula|celery ADDRESS CHILDREN`.

Both run the same job, which appends the time of its end to the file that the variable of `LEDGER` names.
"""

from __future__ import annotations

import os
import sys
import time
from typing import Any

import majula

LEDGER = "MAJULA_BENCH_LEDGER"
STORE = "short"
TASK = "short"
LINE_BYTES = 20


def job(_: object) -> None:
    with open(os.environ[LEDGER], "a") as ledger:
        ledger.write(f"{time.monotonic():{LINE_BYTES - 1}.6f}\n")


def celery_app(address: str) -> Any:
    """Celery's defaults, with late acknowledgements: like Majula, it then repeats the job of a worker that dies."""
    from celery import Celery  # noqa: PLC0415 - the extra `bench`

    import majula.celery  # noqa: PLC0415, F401

    app = Celery("bench", broker=address)
    app.conf.update(task_acks_late=True, task_reject_on_worker_lost=True)
    app.task(name=TASK)(job)
    return app


def main(system: str, address: str, children: str) -> None:
    if system == "celery":
        celery_app(address).worker_main(["worker", "--pool=prefork", f"--concurrency={children}"])
        return
    with majula.sync.connect(address) as client:
        client.store(STORE).consume("workers", job, concurrency=int(children), processes=True, handler_timeout_s=60)
        client.run_until_stopped()


if __name__ == "__main__":
    main(*sys.argv[1:])
