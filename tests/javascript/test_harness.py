"""The checks on which the other tests of this folder rely."""

import pytest

from tests.javascript.runtimes import ScriptError, runs_in

pytestmark = pytest.mark.asyncio(loop_scope="package")


async def test_an_error_of_a_script_is_raised_in_the_test(js):
    with pytest.raises(ScriptError, match="no such lamp") as raised:
        await js.run("throw new NotFound(text)", text="no such lamp")
    assert raised.value.code == "not_found"


async def test_errors_that_nobody_handles_are_reported_at_the_end_of_a_test(js):
    await js.run("""
        Promise.reject(new Error("first"));
        setTimeout(() => { throw new Error("second"); });
    """)
    reported = [problem.splitlines()[0] for problem in await js.runtime.ask(None, {})]
    assert sorted(reported) == ["uncaught error: Error: second", "unhandled rejection: Error: first"]


@runs_in("chromium")
async def test_the_tab_really_freezes_and_wakes(js):
    await js.run("""
        const events = new Mailbox();
        for (const type of ["freeze", "resume"]) document.addEventListener(type, () => events.put(type), { once: true });
        keep({ events });
    """)
    async with js.frozen():
        pass
    assert await js.run("return [...await events.take(2), document.visibilityState]") == ["freeze", "resume", "visible"]
