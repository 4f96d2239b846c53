"""`majula store consume -- COMMAND` as a real process at `home`, with its stores at `vps`."""

from __future__ import annotations

import asyncio
import hmac
import itertools
import json
import os
import re
import shlex
import signal
import sys
import time
from asyncio.subprocess import PIPE
from pathlib import Path

import psutil
import pytest
import pytest_asyncio
from aiohttp import web
from aiohttp.test_utils import RawTestServer

import majula
from majula.testing import Mesh
from tests.cluster.rigs.findings_rig import start_again
from tests.cluster.rigs.mesh_rig import PATIENT
from tests.cluster.rigs.store_rig import command, contents, post, take
from tests.documents.walking import document
from tests.named import REPOSITORY
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.asyncio(loop_scope="module")

MAJULA = Path(sys.executable).with_name("majula")
NUMBERS = itertools.count()
# It prints the pid of a child that ignores SIGTERM, and answers that signal with the exit code 0.
HANGS = "trap 'exit 0' TERM; sh -c 'trap \"\" TERM; echo $$; exec sleep 1000' & wait"
WAITS = "echo $$; until [ -e go ]; do sleep 0.05; done"


class Scene:
    """One queue and its workers."""

    def __init__(self, mesh, client, folder):
        self.vps, self.home = mesh.nodes.values()
        self.client = client
        self.folder = folder
        self.name = f"jobs{next(NUMBERS)}"
        self.store = client.store(self.name)
        self.workers = []

    async def fill(self, *payloads, attempts=1, ack_s=600):
        await self.client.create_store(self.name, attempts=attempts, ack_s=ack_s)
        for payload in payloads:
            await self.store.append("t", payload)

    async def start(self, *words, stdout=PIPE, env=None):
        line = (MAJULA, "store", "consume", self.name, "c", "--address", self.home.address(), *map(str, words))
        worker = await asyncio.create_subprocess_exec(*line, stdout=stdout, stderr=PIPE, cwd=self.folder, env=env)
        self.workers.append(worker)
        return worker

    async def shell(self, script, *options):
        return await self.start(*options, "--", "sh", "-c", script)

    async def reasons(self, count):
        letters = await take(self.client.store(f"{self.name}-dead"), count)
        return [letter.headers["Majula-Error"].removeprefix("CommandFailed: ") for letter in letters]

    async def assert_unspent(self, count=1):
        assert [message.failures for message in await take(self.store, count)] == [0] * count


async def ended(worker, code):
    output, errors = await asyncio.wait_for(worker.communicate(), TIMEOUT_S)
    assert worker.returncode == code, errors[-2_000:]
    assert b"Traceback" not in errors, errors[-2_000:]
    return output, errors


async def read_until(stream, text=b"\n"):
    return await asyncio.wait_for(stream.readuntil(text), TIMEOUT_S)


def is_gone(pid):
    try:
        return psutil.Process(int(pid)).status() == psutil.STATUS_ZOMBIE
    except psutil.NoSuchProcess:
        return True


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def mesh():
    async with Mesh(("vps", "home"), extra=f"{PATIENT}\nprocesses: single") as running:
        yield running


@pytest_asyncio.fixture(loop_scope="module")
async def scene(mesh, tmp_path):
    made = Scene(mesh, await mesh.connect("vps"), tmp_path)
    yield made
    for worker in made.workers:
        if worker.returncode is None:
            worker.kill()
            await worker.communicate()
    await command(made.vps, "store", "remove", made.name)
    await made.client.close()


async def test_command_checks_the_signature_of_exact_bytes_and_no_header_is_a_variable(scene):
    await scene.fill()
    body = bytes(range(256)) * 1_000 + b"\r\n"
    headers = {"x-signature": hmac.new(b"key", body, "sha256").hexdigest(), "PLANTED": "ü\0$(x)"}
    await scene.store.append("push", body, id="ü 1", headers=headers)
    script = (
        "import hmac, json, os, sys\n"
        "print(json.dumps([hmac.new(b'key', sys.stdin.buffer.read(), 'sha256').hexdigest(), list(os.environ),"
        " *(os.environ['MAJULA_' + name] for name in ('TOPIC', 'ID', 'HEADERS'))]))"
    )
    output, _ = await ended(await scene.start("--count", 1, "--", sys.executable, "-c", script), 0)
    signature, names, topic, id, given = json.loads(output)
    assert (signature, topic, id, json.loads(given)) == (headers["x-signature"], "push", "ü 1", headers)
    assert not [name for name in names if "PLANTED" in name]
    assert await contents(scene.store) == []


async def test_text_arrives_as_it_is_and_other_values_as_json(scene):
    await scene.fill("grüß\n", {"a": [1, None]}, b"", "", None)
    output, _ = await ended(await scene.shell("cat; printf '|'", "--count", 5), 0)
    assert output.decode() == 'grüß\n|{"a":[1,null]}|||null|'


async def test_curl_delivers_with_retries_and_the_dead_letter_has_its_error(scene):
    bodies = []

    async def answer(request):
        body = await request.read()
        bodies.append(body)
        return web.Response(status=200 if body == b"\xff\n" and bodies.count(body) == 2 else 503)

    await scene.fill(b"\xff\n", b"never", attempts=3)
    async with RawTestServer(answer) as server:
        curl = ("curl", "-f", "--noproxy", "*", "--data-binary", "@-", server.make_url("/"))
        await ended(await scene.start("--count", 2, "--backoff", "10ms", "--", *curl), 1)
    assert sorted(bodies) == [b"never"] * 3 + [b"\xff\n"] * 2
    assert await scene.reasons(1) == ["curl: (22) The requested URL returned error: 503"]


@pytest.mark.parametrize("guide", ["stores", "webhooks"])
async def test_curl_of_the_guide_takes_no_redirect_for_a_delivery(scene, guide):
    async def answer(request):
        return web.Response(status=302 if request.path == "/" else 200, headers={"Location": "/login"})

    (curl,) = re.findall(r"curl -f.*? @-", (REPOSITORY / f"docs/guides/{guide}.md").read_text())
    await scene.fill(1)
    async with RawTestServer(answer) as server:
        await ended(await scene.start("--count", 1, "--", *curl.split(), "--noproxy", "*", server.make_url("/")), 1)
    (reason,) = await scene.reasons(1)
    assert reason.startswith("curl: (47)")


def guide_line(server):
    """The command by which the guide passes webhooks on, for this server."""
    (line,) = re.findall(r"`(sh -c 'curl .*)`", (REPOSITORY / "docs/guides/webhooks.md").read_text())
    return shlex.split(line.replace("3000", str(server.port)).replace("curl", "curl --noproxy 127.0.0.1"))


class Service(RawTestServer):
    """A web service that keeps its requests."""

    def __init__(self):
        super().__init__(self.answer)
        self.requests = []

    async def answer(self, request):
        headers = {name.decode(): value.decode() for name, value in request.raw_headers}
        del headers["User-Agent"], headers["Accept"]
        self.requests.append((request.raw_path, headers, await request.read()))
        return web.Response()


async def test_curl_of_the_guide_passes_on_body_headers_and_query_but_no_framing(scene):
    kept = {"content-type": "text/xml", "x-signature": 'ü "$(x)" @y', "x-empty": ""}
    framing = (
        "Host",
        "content-length",
        "Transfer-Encoding",
        "te",
        "trailer",
        "expect",
        "keep-alive",
        "upgrade",
        "http2-settings",
    )
    left_out = dict.fromkeys((*framing, "proxy-connection", "Majula-Id", "X-Hop", "", "a b", "a:b", "a\nx-planted", "ü"), "1")
    odd = {"x-lines": "a\r\nx-planted: 1\0b", "x-blank": " \n", "Connection": "close, x-hop", "Majula-Query": "a[1-2]=%zz&b"}
    await scene.fill()
    await scene.store.append("t", b"\xff\r\n", headers=kept | left_out | odd)
    await scene.store.append("t", b"")
    async with Service() as service:
        await ended(await scene.start("--count", 2, "--", *guide_line(service)), 0)
        of_curl = {"Host": f"127.0.0.1:{service.port}", "Content-Length": "3"}
    assert service.requests[0] == (
        "/hook?a[1-2]=%zz&b",
        kept | of_curl | {"x-lines": "a  x-planted: 1 b", "x-blank": ""},
        b"\xff\r\n",
    )
    assert service.requests[1][0] == "/hook"


async def test_file_of_headers_is_private_and_outlives_neither_its_job_nor_a_killed_worker(scene):
    await scene.fill("exit 0", "exit 1", "exec sleep 1000")
    worker = await scene.shell('echo "$MAJULA_HEADERS_FILE"; exec sh')
    done, failed, running = [Path((await read_until(worker.stdout)).decode().strip()) for _ in range(3)]
    assert (done.exists(), failed.exists(), running.stat().st_mode & 0o777) == (False, False, 0o600)
    worker.kill()
    await until(lambda: not running.exists())


async def test_jobs_run_without_a_writable_folder_and_the_curl_of_the_guide_then_delivers_nothing(scene):
    (scene.folder / "tmp").mkdir()
    (scene.folder / "inherited").touch()
    async with Service() as service:
        await scene.fill("rm -r tmp", "echo ran", shlex.join(guide_line(service)))
        variables = {"TMPDIR": str(scene.folder / "tmp"), "MAJULA_HEADERS_FILE": "inherited"}
        output, _ = await ended(await scene.start("--count", 3, "--", "sh", env=os.environ | variables), 1)
    assert (output, service.requests) == (b"ran\n", [])
    assert "MAJULA_HEADERS_FILE" in (await scene.reasons(1))[0]


async def test_time_of_a_job_is_that_of_its_first_store_and_a_retry_renews_that_of_no_forwarded_one(scene):
    await scene.fill("")
    (direct,) = await scene.store.peek()
    await post(scene.vps, f"stores/{scene.name}/append", messages=[{"topic": "t", "at": 1000.5}])  # as `forward` does
    script = 'echo "$MAJULA_STORED_AT"; exit 1'
    output, _ = await ended(await scene.shell(script, "--count", 2), 1)
    assert output.decode().split() == [f"{direct.stored_at:.3f}", "1000.500"]
    dead = scene.client.store(f"{scene.name}-dead")

    async def are_dead():
        return len(await dead.peek()) == 2

    await until(are_dead)
    await scene.client.retry_dead_letters(scene.name)
    output, _ = await ended(await scene.shell(script, "--count", 2), 1)
    forwarded, retried = sorted(map(float, output.split()))
    assert forwarded == 1000.5 and retried > direct.stored_at


async def test_forwarded_job_has_the_time_of_its_first_store_also_after_a_retry(scene):
    async with majula.connect(scene.home.address()) as home:
        await home.create_store("outbox", local=True, forward=scene.name)
        await home.store("outbox").append("t", "")
    await scene.fill()
    (job,) = await until(scene.store.peek)
    assert 0 < job.source_stored_at < job.stored_at
    script = 'echo "$MAJULA_STORED_AT"; exit 1'
    forwarded, _ = await ended(await scene.shell(script, "--count", 1), 1)
    await until(scene.client.store(f"{scene.name}-dead").peek)
    await scene.client.retry_dead_letters(scene.name)
    retried, _ = await ended(await scene.shell(script, "--count", 1), 1)
    assert forwarded == retried == b"%.3f\n" % job.source_stored_at


async def test_check_of_the_guide_takes_a_webhook_that_has_waited_but_none_that_came_late(scene):
    (check,) = [block for block in document("docs/guides/webhooks.md") if block.file_name == "payment.py"]
    (scene.folder / "stripe.secret").write_text("whsec_1\n")
    sent_at = int(time.time()) - 86_400
    body = '{"type": "paid"}'
    messages = []
    for secret, stored_at in ((b"whsec_1", sent_at + 1), (b"whsec_1", sent_at + 301), (b"other", sent_at)):
        signature = hmac.new(secret, f"{sent_at}.{body}".encode(), "sha256").hexdigest()
        headers = {"stripe-signature": f"t={sent_at},v1={signature},v1=00"}
        messages.append({"topic": "t", "payload": body, "headers": headers, "at": stored_at})
    await scene.fill()
    await post(scene.vps, f"stores/{scene.name}/append", messages=messages)
    output, _ = await ended(await scene.start("--count", 3, "--", sys.executable, "-c", check.text), 1)
    assert output == b"paid\n"
    assert await scene.reasons(2) == ["the signature was too old when the webhook was stored", "the signature is wrong"]


async def test_dead_letter_says_how_its_command_has_failed(scene):
    cases = {
        "exit 3": "exit code 3",
        r"printf '10\r20\rfull\r\n\n' >&2; exit 1": "full",
        r"printf 'bad \377' >&2; exit 1": "bad \ufffd",
        "echo begun >&2; kill -9 $$": "killed by SIGKILL; its last line was: begun",
        "kill -40 $$": "killed by signal 40",
        "head -c 20000000 /dev/zero; yes | head -c 20000000 >&2; echo last >&2; exit 1": "last",
    }
    await scene.fill(*cases)
    output, _ = await ended(await scene.start("--count", len(cases), "--", "sh"), 1)
    assert len(output) == 20_000_000
    assert await scene.reasons(len(cases)) == list(cases.values())


async def test_message_that_fits_no_environment_fails_alone(scene):
    await scene.fill()
    await scene.store.append("t", "", id="a\0b")
    await scene.store.append("t", "", headers={"a": "x" * 200_000})
    await scene.store.append("t", b"unread" * 100_000)
    output, _ = await ended(await scene.shell("echo ran", "--count", 3), 1)
    assert output == b"ran\n"
    assert await scene.reasons(2) == [
        "MAJULA_ID has a NUL character, which no environment can hold",
        "MAJULA_HEADERS is too long for the environment: 200009 characters",
    ]


async def test_background_process_that_holds_the_pipes_is_ended_and_the_job_is_done(scene):
    await scene.fill(1)
    pid, _ = await ended(await scene.shell("sleep 1000 & echo $!", "--count", 1), 0)
    await until(lambda: is_gone(pid))
    assert await contents(scene.store) == []


async def test_time_limit_ends_the_group_and_fails_the_attempt_whatever_the_exit_code(scene):
    await scene.fill(1)
    pid = await read_until((await scene.shell(HANGS, "--time-limit", "2s")).stdout)
    assert await scene.reasons(1) == ["not finished within the time limit of 2 s"]
    await until(lambda: is_gone(pid))


async def test_long_job_keeps_its_lease_while_nobody_reads_its_output(scene):
    await scene.fill(1, ack_s=3)
    worker = await scene.shell("echo; head -c 20000000 /dev/zero; touch written", "--count", 1)
    await read_until(worker.stdout)
    assert await scene.store.fetch("c", wait_s=5) == []
    assert not (scene.folder / "written").exists()
    await ended(worker, 0)


async def test_count_runs_no_further_job_whatever_the_concurrency(scene):
    await scene.fill(*range(8))
    output, _ = await ended(await scene.shell("echo", "--count", 4, "--concurrency", 3), 0)
    assert output == b"\n" * 4
    await scene.assert_unspent(4)


@pytest.mark.parametrize(("number", "code"), [(signal.SIGTERM, 0), (signal.SIGINT, -signal.SIGINT)])
async def test_signal_lets_the_running_commands_finish_and_begins_no_other(scene, number, code):
    await scene.fill(1, 2, 3)
    worker = await scene.shell(WAITS, "--concurrency", 2)
    await read_until(worker.stdout)
    await read_until(worker.stdout)
    worker.send_signal(number)
    await read_until(worker.stderr, b"stopping")
    (scene.folder / "go").touch()
    await ended(worker, code)
    assert [message.payload for message in await contents(scene.store)] == [3]


@pytest.mark.parametrize(("cause", "code"), [("second signal", -signal.SIGTERM), ("drain", 7), ("service manager", 0)])
async def test_interrupted_job_is_not_done_and_spends_no_attempt(scene, cause, code):
    await scene.fill(1)
    worker = await scene.shell(WAITS if cause == "service manager" else HANGS, "--drain", "1s" if cause == "drain" else "1h")
    pid = await read_until(worker.stdout)
    worker.terminate()
    await read_until(worker.stderr, b"stopping")
    if cause == "second signal":
        worker.terminate()
    elif cause == "service manager":
        os.kill(int(pid), signal.SIGTERM)
    await ended(worker, code)
    await until(lambda: is_gone(pid))
    await scene.assert_unspent()


async def test_commands_die_with_a_killed_worker_and_the_job_comes_again(scene):
    await scene.fill(1, ack_s=2)
    worker = await scene.shell(HANGS)
    pid = await read_until(worker.stdout)
    worker.kill()
    await ended(worker, -signal.SIGKILL)
    await until(lambda: is_gone(pid))
    await scene.assert_unspent()


async def test_script_that_cannot_be_started_ends_the_worker_and_spends_no_attempt(scene):
    await scene.fill(*range(5))
    script = scene.folder / "script"
    script.write_bytes(b"#!/bin/sh\r\n")
    script.chmod(0o700)
    _, errors = await ended(await scene.start("--", script), 3)
    assert b"cannot be started: No such file or directory; a script needs a valid first line" in errors
    await scene.assert_unspent(5)


async def test_reader_that_leaves_ends_the_worker_and_costs_no_job(scene):
    await scene.fill(1, 2)
    reading, writing = os.pipe()
    os.close(reading)
    worker = await scene.start("--", "cat", stdout=writing)
    os.close(writing)
    await ended(worker, 141)
    await scene.assert_unspent(2)


async def test_mistaken_line_takes_no_job(scene):
    await scene.fill(1)
    plain = scene.folder / "plain"
    plain.touch()
    for words, message in (
        (("--", "no-such-command"), b"there is no command"),
        (("--", "plain"), b"write ./plain"),
        (("--", plain), b"is not executable"),
        (("--",), b"is a variable empty?"),
        (("--concurrency", 1), b"--concurrency needs a command"),
        (("--json", "--", "cat"), b"--json does not go with a command"),
    ):
        _, errors = await ended(await scene.start(*words), 2)
        assert message in errors
    assert (await take(scene.store, 1))[0].attempt == 1


async def test_queue_of_another_consumer_ends_the_worker(scene):
    await scene.fill(1)
    await take(scene.store, 1, "other")
    await ended(await scene.shell("true"), 6)


async def test_end_of_the_time_is_no_success_without_the_store_or_the_count(scene):
    await ended(await scene.shell("true", "--for", "100ms"), 7)
    await scene.fill()
    content = await scene.shell("true", "--for", "3s")
    _, errors = await ended(await scene.shell("true", "--for", "3s", "--count", 1), 7)
    assert b"1 of 1 messages" in errors
    await ended(content, 0)


async def test_worker_starts_and_goes_on_while_the_node_of_its_store_is_away(scene):
    await scene.fill("first\n")
    await scene.vps.stop()
    worker = await scene.shell("cat", "--timeout", 2)
    await read_until(worker.stderr, b"waiting for the store")
    await start_again(scene.vps)
    await read_until(worker.stdout, b"first\n")
    await scene.vps.stop()
    await start_again(scene.vps)
    client = await scene.vps.connect()
    await client.store(scene.name).append("t", "second\n")
    await read_until(worker.stdout, b"second\n")
