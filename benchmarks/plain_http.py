"""What does plain HTTP cost? `python -m benchmarks http`: a publication and a call by wrk, beside a bare aiohttp handler.

wrk keeps 32 connections, and posts JSON with a text of 128 bytes. The node checks a token with scopes. A Python client subscribes
to the topic, and provides the function, an echo. The bare handler runs on uvloop, reads the JSON and answers with JSON; it checks
nothing and passes nothing on. Needs the package wrk.
"""

from __future__ import annotations

import argparse
import asyncio
import random
import statistics
import sys
from pathlib import Path

import msgspec
from aiohttp import web

import majula
from benchmarks import machine, node, report, targets, wrk
from benchmarks.scope import Scope, python

BARE = "bare aiohttp"
PUBLICATION = "publication"
CALL = "call"
_NAME = "bench.http"
_TEXT = "x" * 128
_TIMEOUT_S = 30.0


class HttpRun(msgspec.Struct, kw_only=True):
    """One run of `python -m benchmarks http`. samples: the figures of each round, by the work."""

    benchmark: str = "http"
    machine: machine.Machine
    began: str
    samples: dict[str, list[wrk.Figures]] = {}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rounds", type=int, default=9, help="how often each is measured (default 9)")
    parser.add_argument("--secs", type=int, default=1, help="of one measurement (default 1)")


def run(arguments: argparse.Namespace) -> None:
    record = HttpRun(machine=machine.describe(), began=report.now(), samples={BARE: [], PUBLICATION: [], CALL: []})
    with Scope(pinned_cores=arguments.pin) as scope:
        started = node.start(scope, has_accounts=True)
        port = node.free_port()
        partner = scope.worker(python("benchmarks.plain_http", str(port), started.unix), name="partner")
        partner.line(_TIMEOUT_S)
        api = f"{started.http}/majula/v1"
        pids = scope.tree(started.process.pid)
        works = {
            BARE: (f"http://127.0.0.1:{port}/topics/{_NAME}/messages", {"message": _TEXT}, [partner.pid]),
            PUBLICATION: (f"{api}/topics/{_NAME}/messages", {"message": _TEXT}, pids),
            CALL: (f"{api}/calls", {"function": _NAME, "arguments": _TEXT}, pids),
        }
        script = scope.directory / "post.lua"
        token = Path(started.token_file).read_text()
        for _ in range(arguments.rounds):
            for work, (url, body, servers) in random.sample(list(works.items()), len(works)):
                script.write_text(wrk.post_script(body, token))
                record.samples[work].append(wrk.measure(url, arguments.secs, servers, script))
    path = arguments.out or report.RESULTS / f"http-{record.began}.json"
    report.write(record, path)
    print(f"{render(record)}\nRecord: {path}")


def render(record: HttpRun) -> str:
    """The medians, and those of the rounds' ratios to the bare handler."""
    bare = record.samples[BARE]
    ratios = {
        work: statistics.median(own[wrk.RATE] / base[wrk.RATE] for own, base in zip(samples, bare, strict=True))
        for work, samples in record.samples.items()
    }
    rows = [
        [work, *(report.number(statistics.median(one[name] for one in samples)) for name in bare[0]), f"{ratios[work]:.2f}"]
        for work, samples in record.samples.items()
    ]
    figures = report.table("plain HTTP: medians", ["work", *bare[0], "rate / the bare one"], rows)
    return f"{figures}\n{report.table('targets', targets.HEAD, [targets.HTTP_PUBLICATION.row(ratios[PUBLICATION])])}"


async def _serve(port: int, address: str) -> None:
    """Be the bare handler, the subscriber and the provider. Only one of them has work at a time."""

    async def handle(request: web.Request) -> web.Response:
        await request.json()
        return web.json_response({"topic": request.match_info["topic"]})

    def echo(value: object) -> object:
        return value

    application = web.Application()
    application.router.add_post("/topics/{topic}/messages", handle)
    runner = web.AppRunner(application, access_log=None)
    await runner.setup()
    await web.TCPSite(runner, "127.0.0.1", port).start()
    async with majula.connect(address) as client:
        await client.subscribe(_NAME, callback=lambda message: message.payload)
        await client.register(_NAME, echo)
        print("serving", flush=True)
        await asyncio.Event().wait()


if __name__ == "__main__":
    majula.run(_serve(int(sys.argv[1]), sys.argv[2]))
