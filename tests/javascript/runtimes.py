"""Where the scripts of the tests run: a page in Chromium, or a process of Node.js. `driver.mjs` is the other end."""

from __future__ import annotations

import asyncio
import json
import os
import shutil
import signal
import subprocess
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import cache
from itertools import count
from pathlib import Path
from typing import Any

import pytest

from majula import Subscription
from tests.waiting import TIMEOUT_S

HERE = Path(__file__).parent
ROOT = HERE.parents[1]
PACKAGE = ROOT / "api/javascript"

_LINE_BYTES = 64 << 20
_START_IN_PAGE = """async (client) => {
    const { Driver } = await import("/driver.mjs");
    const driver = (globalThis.driver = new Driver(await import(client)));
    addEventListener("unhandledrejection", (event) => driver.reporter("unhandled rejection")(event.reason));
    addEventListener("error", (event) => driver.reporter("uncaught error")(event.error ?? event.message));
}"""
# A `client` behind a `line`. While `line.isDeaf`, answers are lost. `line.cut()` breaks it, until `line.mended.open()`.
CONNECT_BY_LINE = """
    const states = new Mailbox();
    const line = {
        isDeaf: false,
        mended: undefined,
        async cut() {
            line.mended = gate();
            line.socket.close();
            await states.next((state) => state.name === "disconnected");
            line.isDeaf = false;
        },
    };
    class Socket extends WebSocket {
        constructor(...args) {
            super(...args);
            line.socket = this;
            this.addEventListener("message", (event) => line.isDeaf && event.stopImmediatePropagation());
        }
    }
    const patientToken = async () => (await line.mended, token);
    keep({ line, client: await connect(address, { token: patientToken, WebSocket: Socket, onState: states.put }) });
"""
# `timers` has those that have neither fired nor been cleared, until `stopCounting()`.
COUNT_TIMERS = """
    const timers = new Set();
    const { setTimeout: set, clearTimeout: clear } = globalThis;
    globalThis.setTimeout = (action, ms) => {
        const timer = set(() => (timers.delete(timer), action()), ms);
        timers.add(timer);
        return timer;
    };
    globalThis.clearTimeout = (timer) => (timers.delete(timer), clear(timer));
    const stopCounting = () => Object.assign(globalThis, { setTimeout: set, clearTimeout: clear });
"""


def runs_in(*runtimes: str) -> pytest.MarkDecorator:
    """Choose the runtimes of a test, among `chromium`, `node` and `node_with_ws`. The default is the first two."""
    return pytest.mark.parametrize("runtime", runtimes, indirect=True)


everywhere = runs_in("chromium", "node", "node_with_ws")


class ScriptError(Exception):
    """A script has thrown. The message is the stack of its error."""

    def __init__(self, stack: str, code: object) -> None:
        super().__init__(stack)
        self.code = code


class _Answers:
    """Gives each request a number, and hands it the answer with that number."""

    def __init__(self) -> None:
        self._numbers = count(1)
        self._awaited: dict[int, asyncio.Future[dict[str, Any]]] = {}

    def expect(self) -> tuple[int, asyncio.Future[dict[str, Any]]]:
        number = next(self._numbers)
        self._awaited[number] = asyncio.get_running_loop().create_future()
        return number, self._awaited[number]

    def take(self, text: str | bytes) -> None:
        answer = json.loads(text)
        awaited = self._awaited.pop(answer.get("id"), None)
        if awaited is not None and not awaited.cancelled():
            awaited.set_result(answer)


class Runtime(ABC):
    """A runtime with the driver in it. Tests use it through `Scripts`."""

    async def ask(self, body: str | None, values: dict[str, Any]) -> Any:
        """Run a script. None ends the test: it closes the clients, and returns the errors that nobody has handled."""
        async with asyncio.timeout(TIMEOUT_S):
            answer = await self._exchange({"body": body, "values": values})
        if "error" in answer:
            raise ScriptError(answer["error"], answer.get("code"))
        return answer.get("result")

    @abstractmethod
    async def _exchange(self, request: dict[str, Any]) -> dict[str, Any]: ...

    @abstractmethod
    async def set_frozen(self, is_frozen: bool) -> None:
        """A frozen runtime runs no timer and no callback."""


class Tab(Runtime):
    """A tab of Chromium, controlled by the DevTools protocol. A page of Playwright cannot freeze, because it is kept visible."""

    def __init__(self, devtools: Any, session: str) -> None:
        self._devtools, self._session = devtools, session
        self._answers = _Answers()
        devtools.on("Target.receivedMessageFromTarget", lambda event: self._answers.take(event["message"]))

    async def command(self, method: str, **parameters: Any) -> dict[str, Any]:
        number, awaited = self._answers.expect()
        message = json.dumps({"id": number, "method": method, "params": parameters})
        await self._devtools.send("Target.sendMessageToTarget", {"sessionId": self._session, "message": message})
        answer = await awaited
        assert "error" not in answer, answer
        assert "exceptionDetails" not in answer["result"], answer
        return answer["result"]

    async def load(self, url: str, client_url: str) -> None:
        """Go to a page, and import the client there."""
        await self.command("Page.navigate", url=url)
        await self.call(_START_IN_PAGE, client_url)

    async def call(self, function: str, argument: str) -> Any:
        expression = f"({function})({json.dumps(argument)})"
        return (await self.command("Runtime.evaluate", expression=expression, awaitPromise=True))["result"].get("value")

    async def _exchange(self, request: dict[str, Any]) -> dict[str, Any]:
        return json.loads(await self.call("(request) => driver.answer(request)", json.dumps(request)))

    async def set_frozen(self, is_frozen: bool) -> None:
        # Only a hidden tab freezes, and one that stays hidden runs its timers once a second.
        await self.command("Emulation.setFocusEmulationEnabled", enabled=not is_frozen)
        await self.command("Page.setWebLifecycleState", state="frozen" if is_frozen else "active")


@asynccontextmanager
async def open_tab(browser: Any, origin: str, client_url: str) -> AsyncIterator[Tab]:
    """A tab with a page of `origin` that has imported the client."""
    devtools = await browser.new_browser_cdp_session()
    target = await devtools.send("Target.createTarget", {"url": "about:blank"})
    try:
        tab = Tab(devtools, (await devtools.send("Target.attachToTarget", target))["sessionId"])
        await tab.load(origin, client_url)
        yield tab
    finally:
        await devtools.send("Target.closeTarget", target)


class NodeJs(Runtime):
    """A process of Node.js."""

    def __init__(self, process: asyncio.subprocess.Process) -> None:
        self._process = process
        self._answers = _Answers()

    async def read_answers(self) -> None:
        async for line in self._process.stdout:
            self._answers.take(line)

    async def _exchange(self, request: dict[str, Any]) -> dict[str, Any]:
        number, awaited = self._answers.expect()
        self._process.stdin.write(json.dumps({"id": number, **request}).encode() + b"\n")
        return await awaited

    async def set_frozen(self, is_frozen: bool) -> None:
        self._process.send_signal(signal.SIGSTOP if is_frozen else signal.SIGCONT)


@asynccontextmanager
async def start_node_js(*arguments: str) -> AsyncIterator[NodeJs]:
    """A process that has imported the client from its sources. Scripts may write to `console.error`, not to `console.log`."""
    process = await asyncio.create_subprocess_exec(
        node_js(), HERE / "in_node.mjs", *arguments, stdin=subprocess.PIPE, stdout=subprocess.PIPE, limit=_LINE_BYTES
    )
    runtime = NodeJs(process)
    reading = asyncio.create_task(runtime.read_answers())
    try:
        yield runtime
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()
        await reading


@cache
def _major_version(program: str) -> int:
    return int(subprocess.check_output([program, "--version"], text=True).removeprefix("v").partition(".")[0])


def node_js() -> str:
    """The path of a Node.js that the client supports. Skips the test without one."""
    for folder in (ROOT / "build/node/bin", *os.get_exec_path()):
        program = shutil.which("node", path=folder)
        if program and _major_version(program) >= 26:
            return program
    pytest.skip("needs Node.js 26 or newer, in build/node or on PATH")


async def payloads(subscription: Subscription, number: int) -> list[Any]:
    """The next payloads of a subscription in Python."""
    return [(await subscription.receive(timeout_s=TIMEOUT_S)).payload for _ in range(number)]


class Scripts:
    """The JavaScript end of one test.

    A script is the body of an async function. It returns JSON, and sees these names:

    - all exports of the client, also as `majula`. A client of `connect` is closed after the test.
    - `address` and `token` of the shared gateway, and the test's own `name`.
    - what earlier scripts of the test have passed to `keep({ … })`.
    - `Mailbox`, `gate`, `collect`, `failure` and `nextTask` of `driver.mjs`.

    An unhandled rejection, an uncaught error or a call of the default `onError` fails the test.
    """

    def __init__(self, runtime: Runtime, **names: Any) -> None:
        self.runtime, self._names = runtime, names

    async def run(self, body: str, /, **values: Any) -> Any:
        """Run a script, which sees `values` too. Several may run at once."""
        return await self.runtime.ask(body, self._names | values)

    async def connect(self, address: str | list[str] | None = None, /, **options: Any) -> str:
        """Keep a `client`, and the mailbox `states` of its `onState`. Returns its client id."""
        script = """
            const states = new Mailbox();
            const client = await connect(target ?? address, { token, onState: states.put, ...options });
            keep({ client, states });
            return client.clientId;
        """
        return await self.run(script, target=address, options=options)

    async def until_state(self, name: str) -> dict[str, Any]:
        """The next state of `client` with this name. The first `connected` counts too."""
        return await self.run("return states.next((state) => state.name === wanted)", wanted=name)

    @asynccontextmanager
    async def frozen(self) -> AsyncIterator[None]:
        """As a tab in the background, or a laptop with its lid closed."""
        await self.runtime.set_frozen(True)
        try:
            yield
        finally:
            await self.runtime.set_frozen(False)
