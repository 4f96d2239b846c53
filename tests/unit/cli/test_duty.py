"""When checks end a duty, how the pauses of `--restart` grow, and which lines `elect join` refuses."""

from itertools import accumulate
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from majula.api.cli import duty, duty_check, election
from majula.api.cli.duty import next_pause_s
from majula.api.cli.duty_check import CheckSettings, until_unhealthy
from majula.api.cli.user_command import CommandFailed
from majula.api.sdk.failures import NoChild
from majula.system import programs


class ScriptedCheck:
    """Passes for `+`, fails for `-`, cannot start for `!`, and takes 3 s to fail for `~`. Then the duty is over."""

    token = "t"

    def __init__(self):
        self.now = 0.0
        self.left = ""
        self.began_at = []
        self.failures = []

    @property
    def is_valid(self):
        return bool(self.left)

    async def sleep(self, seconds):
        self.now += max(seconds, 0)

    async def run(self, given, variables):
        assert variables == {"MAJULA_DUTY_TOKEN": "t"}
        self.began_at.append(self.now)
        result, self.left = self.left[0], self.left[1:]
        self.now += 3 if result == "~" else 0.5
        if result != "+":
            if result == "!":
                raise NoChild(result)
            raise CommandFailed(result)

    async def follow(self, script, *, start_timeout_s=0):
        self.left = script
        settings = CheckSettings("unused", interval_s=4, timeout_s=3, failures=3, start_timeout_s=start_timeout_s)
        await until_unhealthy(settings, self, run=self.run, on_failure=lambda *failure: self.failures.append(failure))


@pytest.fixture
def check(monkeypatch):
    found = ScriptedCheck()
    monkeypatch.setattr(duty_check, "time", SimpleNamespace(monotonic=lambda: found.now))
    monkeypatch.setattr(duty_check, "asyncio", found)
    return found


async def test_only_failures_in_a_row_end_the_checks(check):
    await check.follow("--+-!~+")
    assert (check.failures, check.left) == ([(1, "-"), (2, "-"), (1, "-"), (2, "!"), (3, "~")], "+")


async def test_checks_begin_at_even_intervals_however_long_they_take(check):
    await check.follow("+~++")
    assert check.began_at == [0, 4, 8, 12]


async def test_failures_in_the_time_to_start_do_not_count_and_are_repeated_sooner(check):
    await check.follow("-------", start_timeout_s=3)
    assert (check.began_at, check.left) == ([0, 1, 2, 3, 7, 11], "-")


async def test_first_pass_ends_the_time_to_start(check):
    await check.follow("-+---+", start_timeout_s=3_600)
    assert check.left == "+"


async def test_no_check_runs_once_the_clock_has_ended_the_duty(check):
    await check.follow("")
    assert check.began_at == []


def test_pauses_double_up_to_half_a_minute_and_begin_anew_after_a_minute_of_work():
    worked = [0, 0, 59, 0, 0, 0, 0, 60, 0]
    pauses = accumulate(worked, lambda last_s, worked_s: next_pause_s(last_s, worked_s=worked_s), initial=0)
    assert list(pauses)[1:] == [1, 2, 4, 8, 16, 30, 30, 1, 2]


@pytest.mark.parametrize(
    ("words", "said"),
    [
        (["--check", " "], "--check is empty"),
        (["--check", "--restart"], "--check is empty"),
        (["--check=true", "--check=false"], "only once"),
        (["--check-timeout=5s"], "--check-timeout needs --check"),
        (["--start-timeout=1m"], "--start-timeout needs --check"),
        (["--check=true", "--check-interval=0"], "too short"),
        (["--check=true", "--check-failures=0"], "--check-failures"),
    ],
)
def test_line_that_would_check_nothing_is_refused(words, said):
    ended = CliRunner().invoke(election.join, ["g", *words, "--", "true"])
    assert (ended.exit_code, said in ended.stderr) == (2, True)


@pytest.mark.parametrize("words", [["--", "true"], ["--check=true"]])
def test_command_and_check_are_refused_on_a_system_without_signals(monkeypatch, words):
    monkeypatch.setattr(programs, "HAS_SIGNALS", False)
    monkeypatch.delattr(duty, "connect")  # no node is asked
    ended = CliRunner().invoke(election.join, ["g", *words])
    assert (ended.exit_code, "needs Linux or macOS" in ended.stderr) == (2, True)
