"""The config actor between gateways, operators, the runner and its disk. `test_deaths` has what its death costs."""

from __future__ import annotations

import asyncio
import os
import signal
import subprocess
import time
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
import pytest_asyncio

from majula.actors.config.tokens import REFUSED_ENTRIES
from majula.auth import operations as auth
from majula.auth.book import TOKENS, decode_entry
from majula.auth.tokens import digest_of
from majula.config import operations
from majula.config.actor import ConfigActorSettings
from majula.errors import ConfigError, Conflict, DiskFull, MajulaError
from majula.messages.auth import Audit, Spend, Spent, Used
from majula.messages.base import Address, Message
from majula.messages.config import Attach, Condition, Prepare, Prepared, Reload, RunnerSettings, Settings
from majula.messages.operations import Caller, OperationRequest
from majula.messages.supervision import ChildSpec, Roles, Stop
from majula.messages.telemetry import Event
from majula.operations import all_operations
from majula.tunnel import operations as tunnel
from tests.actors.supervision.rig import record_recovery
from tests.small_disk import fill, mounted
from tests.waiting import TIMEOUT_S

from .rig import GATEWAYS, ONE, PROBE, TWO, ControlRig
from .settings_probe import Obeys

pytestmark = pytest.mark.asyncio(loop_scope="module")

ROLE, TELEMETRY = "config", "telemetry"
TEXT = """\
# two gateways
node_id: n1
majula_servers:
  - port: 1
  - port: 2   # the second
"""


def deep(levels: int) -> dict[str, Any]:
    """Mappings in one another."""
    found: dict[str, Any] = {}
    for _ in range(levels):
        found = {"a": found}
    return found


class ConfigRig(ControlRig):
    """The config actor with a file of its own, and the place of the runner."""

    def __init__(self, folder: Path, data_dir: Path) -> None:
        self.file = folder / "node.yaml"
        self.file.write_text(TEXT)
        settings = ConfigActorSettings(
            data_dir=str(data_dir), text=TEXT.encode(), file=str(self.file), name="node.yaml", directory=str(folder)
        )
        actor = ChildSpec(role=ROLE, actor="majula.actors.config.actor.ConfigActor", config=msgspec.msgpack.encode(settings))
        telemetry = ChildSpec(role=TELEMETRY, actor=PROBE)
        gateway = f"{__package__}.settings_probe.SettingsProbe"
        super().__init__(folder / "r", telemetry, actor, heard=(TELEMETRY,), gateway=gateway)
        self.condition: Condition | None = None
        self.runner: RunnerSettings | None = None

    def _take(self, message: Message, sender: Address) -> None:
        match message:
            case Condition():
                self.condition = message
            case Prepare():
                self.act(ROLE, Prepared(message.number, ""))
            case Settings(role="runner"):
                self.runner = msgspec.msgpack.decode(message.settings, type=RunnerSettings)
        super()._take(message, sender)

    async def change(self, change: dict[str, Any], **fields: Any) -> operations.ConfigChangeAnswer:
        found = await self.perform(ROLE, operations.CHANGE, operations.ConfigChangeRequest(change=change, **fields))
        assert isinstance(found, operations.ConfigChangeAnswer)
        return found

    async def revision(self) -> int:
        return (await self.change({"drain_s": 1}, dry_run=True)).revision

    async def create(self, **fields: Any) -> auth.TokenCreateAnswer:
        found = await self.perform(ROLE, auth.CREATE, auth.TokenCreateRequest(**{"scopes": ("publish:a",), **fields}))
        assert isinstance(found, auth.TokenCreateAnswer)
        return found

    async def show(self, token: str) -> auth.TokenLine:
        return await self.perform(ROLE, auth.SHOW, auth.TokenRequest(token))

    async def audit(self) -> list[auth.AuditEntry]:
        """The newest first."""
        return list((await self.perform(ROLE, auth.AUDIT, auth.AuditRequest())).entries)

    async def event(self, name: str) -> Event:
        return await self.hears(TELEMETRY, Event, lambda event: event.name == name)


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def rig(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[ConfigRig]:
    folder = tmp_path_factory.mktemp("config")
    async with ConfigRig(folder, folder / "data") as rig:
        await rig.ready(TOKENS)
        yield rig


# --- the configuration


async def test_each_operation_of_the_role_reaches_one_of_its_parts(rig: ConfigRig) -> None:
    for operation in all_operations():
        if operation.role == ROLE:
            malformed = OperationRequest(1, operation.name, b"", Caller("", ""))
            answer = await rig.outside.ask(rig.roles[ROLE].address, malformed, TIMEOUT_S)
            assert answer.code == "invalid_request", answer


async def test_a_change_reaches_the_gateway_that_it_concerns_alone_and_is_told_without_values(rig: ConfigRig) -> None:
    answer = await rig.change({"majula_servers": {"1": {"hosts": ["a.example"]}}, "token": "a-secret-that-nobody-may-see"})
    assert {item.path: item.effect for item in answer.items} == {"majula_servers[0].hosts": "applied", "token": "restart"}
    assert (await rig.hears(ONE, Obeys, lambda said: said.is_new)).hosts == ("a.example",)
    told, noted = (await rig.event("config.changed")).fields, (await rig.audit())[0]
    assert (told["who"], noted.who, noted.what) == ("uid:7", "uid:7", "config.change")
    keys = ["token", "majula_servers[0].hosts"]
    assert noted.detail == {"revision": answer.revision, "keys": keys, "more": 0, "restart": ["token"]}
    await rig.change({"majula_servers": {"2": {"hosts": ["b.example"]}}})
    assert (await rig.hears(TWO, Obeys, lambda said: said.is_new)).hosts == ("b.example",)


async def test_a_change_is_not_called_applied_while_the_registry_lists_a_gateway_that_has_died(tmp_path: Path) -> None:
    async with ConfigRig(tmp_path, tmp_path / "data") as rig:
        await rig.ready(TOKENS)
        outdated = rig.roles | {ONE: msgspec.structs.replace(rig.roles[ONE], address="a999")}
        rig.outside.send(rig.roles[ROLE].address, Roles(version=1_000, entries=outdated))
        os.kill(rig.roles[ONE].pid, signal.SIGSTOP)  # it stands for a successor that is slow to obey its supervisor
        answer = await rig.change({"majula_servers": {"1": {"hosts": ["a.example"]}}})
        assert [item.effect for item in answer.items] == ["pending"]


async def test_port_is_opened_as_soon_as_the_main_process_has_connected(rig: ConfigRig) -> None:
    """Before the tests that connect it."""
    opening = asyncio.ensure_future(rig.perform(ROLE, tunnel.OPEN, tunnel.TunnelOpenRequest("n1", "5432", "5433", name="db")))
    for _ in range(20):  # requests that came later are answered, and this one waits
        await rig.audit()
    rig.act(ROLE, Attach())
    assert (await opening).name == "db"
    await rig.perform(ROLE, tunnel.REMOVE, tunnel.TunnelRemoveRequest("db"))


async def test_a_file_that_is_edited_is_taken_and_a_wrong_one_is_refused_and_told(rig: ConfigRig) -> None:
    rig.file.write_text(TEXT.replace("port: 2 ", "port: 2\n    hosts: [c.example] "))
    await rig.hears(TWO, Obeys, lambda said: said.hosts == ("c.example",))
    revision = await rig.revision()
    rig.act(ROLE, Attach())
    rig.file.write_text(TEXT + "drain: 3\n")
    rig.act(ROLE, Reload())
    await rig.until(lambda: rig.condition is not None and bool(rig.condition.refused))
    assert rig.condition is not None and rig.condition.revision == revision
    assert rig.condition.refused == ("node.yaml:6:1: unknown key 'drain' (did you mean 'drain_s'?)",)
    assert (await rig.event("config.refused")).fields["source"] in {"signal", "file"}
    rig.file.write_text(TEXT)
    rig.act(ROLE, Reload())
    await rig.until(lambda: rig.condition is not None and not rig.condition.refused)


async def test_the_runner_hears_what_it_is_to_obey_also_when_it_comes_late(rig: ConfigRig) -> None:
    for is_late, seconds in ((False, 3.0), (True, 4.0)):
        rig.runner = None
        if not is_late:
            rig.act(ROLE, Attach())
        await rig.change({"drain_s": seconds})
        if is_late:
            rig.act(ROLE, Attach())
        await rig.until(lambda seconds=seconds: rig.runner is not None and rig.runner.drain_s == seconds)  # type: ignore[misc]


async def test_of_changes_at_once_for_one_revision_exactly_one_wins(rig: ConfigRig) -> None:
    revision = await rig.revision()
    results = await asyncio.gather(
        *(rig.change({"drain_s": seconds}, revision=revision) for seconds in range(10, 18)), return_exceptions=True
    )
    assert sorted(type(result).__name__ for result in results) == ["ConfigChangeAnswer"] + ["Conflict"] * 7


@pytest.mark.parametrize(
    ("request_", "error"),
    [
        (operations.ConfigChangeRequest(change={"drain": 1}), ConfigError),
        (operations.ConfigChangeRequest(change={"drain_s": 1}, revision=1_000), Conflict),
        (operations.ConfigChangeRequest(change={"majula_servers": {"9": None}}), MajulaError),
        (operations.ConfigChangeRequest(change={"drain_s": b"bytes"}), MajulaError),
        (operations.ConfigChangeRequest(change={"drain_s": float("nan")}), MajulaError),
        (operations.ConfigChangeRequest(change={"limits": {1: 2}}), MajulaError),
        (operations.ConfigChangeRequest(change={"node_id": "x" * 200_000}), MajulaError),
        (operations.ConfigChangeRequest(change={"limits": deep(400)}), MajulaError),
        (operations.ConfigChangeRequest(text="[" * 100_000), ConfigError),
    ],
)
async def test_change_that_is_wrong_is_refused_and_the_actor_lives(
    rig: ConfigRig, request_: operations.ConfigChangeRequest, error: type[MajulaError]
) -> None:
    former, revision, text = rig.roles[ROLE], await rig.revision(), rig.file.read_text()
    with pytest.raises(error):
        await rig.perform(ROLE, operations.CHANGE, request_)
    assert (rig.roles[ROLE], await rig.revision(), rig.file.read_text()) == (former, revision, text)


async def test_change_that_a_role_does_not_confirm_is_pending(rig: ConfigRig) -> None:
    stopped = [rig.kill(role, signal.SIGSTOP) for role in ("supervisor:root", ONE)]  # the supervisor would replace it
    try:
        answer = await rig.change({"majula_servers": {"1": {"hosts": ["late.example"]}}})
    finally:
        for entry in reversed(stopped):
            rig.resume(entry)
    assert [item.effect for item in answer.items] == ["pending"]
    assert f"{ONE} did not confirm" in answer.warnings[-1]
    await rig.hears(ONE, Obeys, lambda said: said.hosts == ("late.example",))


# --- tokens and audit


async def test_a_token_is_at_every_gateway_from_its_making_to_its_end_and_the_audit_says_so(rig: ConfigRig) -> None:
    made = await rig.create(scopes=("publish:a", "-publish:b"), note="for the sensor")
    for gateway in GATEWAYS:
        entries = await rig.until_held(gateway, TOKENS, lambda entries: digest_of(made.secret) in entries)
        assert decode_entry(entries[digest_of(made.secret)]).scopes == ("publish:a", "-publish:b")
    assert await rig.show(made.token.id) == made.token
    rig.act(ROLE, Audit("tok-admin", "clients.disconnect", {"client": "ann"}))
    await rig.perform(ROLE, auth.REVOKE, auth.TokenRequest(made.token.id), who=made.token.id)
    for gateway in GATEWAYS:
        await rig.until_held(gateway, TOKENS, lambda entries: digest_of(made.secret) not in entries)
    assert {(noted.who, noted.what) for noted in (await rig.audit())[:3]} == {
        ("uid:7", "tokens.create"),
        ("tok-admin", "clients.disconnect"),
        (made.token.id, "tokens.revoke"),
    }


async def test_of_several_claims_of_a_single_use_token_exactly_one_wins(rig: ConfigRig) -> None:
    made = await rig.create(single_use=True)

    async def spend(claimant: str) -> str:
        answer = await rig.outside.ask(rig.roles[ROLE].address, Spend(1, made.token.id, claimant), TIMEOUT_S)
        assert isinstance(answer, Spent)
        return answer.code

    assert sorted(await asyncio.gather(*(spend(f"s{n}") for n in range(5)))) == [""] + ["unauthorized"] * 4


async def test_stopped_in_order_it_writes_when_tokens_were_last_used(rig: ConfigRig) -> None:
    token = (await rig.create()).token.id
    rig.act(ROLE, Used({token: 1_700_000_000.0}))
    await rig.recovered(ROLE, rig.act(ROLE, Stop()))
    assert (await rig.show(token)).last_used == "2023-11-14T22:13:20Z"


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    """A directory on a disk of 64 KiB."""
    path = tmp_path / "small"
    path.mkdir()
    if os.geteuid() or subprocess.run(["mount", "-t", "tmpfs", "-o", "size=64k", "tmpfs", path], check=False).returncode:
        pytest.skip("needs root, to mount a small tmpfs")
    yield path
    subprocess.run(["umount", "--lazy", path], check=True)  # killed processes may need a moment to let go


async def test_full_disk_refuses_changes_with_507_and_reads_go_on_and_it_clears_by_itself(
    tmp_path: Path, small_disk: Path, request: pytest.FixtureRequest
) -> None:
    async with ConfigRig(tmp_path, small_disk) as rig:
        await rig.ready(TOKENS)
        token, former, ballast = (await rig.create()).token.id, rig.roles[ROLE], small_disk / "ballast"
        fill(ballast)
        with pytest.raises(DiskFull) as refused:
            await rig.create(scopes=("publish:" + "x" * 240,) * 100)
        assert refused.value.status == 507
        for number in range(40):
            rig.act(ROLE, Audit("uid:1", "log.level", {"number": number, "filler": "x" * 200}))
        assert (await rig.show(token)).id == token
        assert "tokens.create" in [noted.what for noted in await rig.audit()]
        began = time.monotonic()
        ballast.unlink()
        await rig.perform(ROLE, auth.REVOKE, auth.TokenRequest(token))
        record_recovery(ROLE, "disk full", time.monotonic() - began, request.node.nodeid)
        assert [noted.detail["number"] for noted in await rig.audit() if noted.what == "log.level"] == list(range(39, -1, -1))
        assert rig.roles[ROLE] == former


async def test_beyond_the_entries_that_wait_for_room_routine_ones_are_dropped_and_counted(tmp_path: Path) -> None:
    with mounted(tmp_path / "disk", kib=2_048) as disk:
        async with ConfigRig(tmp_path, disk) as rig:
            await rig.ready(TOKENS)
            fill(disk / "ballast")
            for _ in range(REFUSED_ENTRIES + 9):
                rig.act(ROLE, Audit("uid:1", "elections.join"))
            rig.act(ROLE, Audit("uid:1", "log.level"))
            assert not await rig.audit()
            (disk / "ballast").unlink()
            lost, kept, *_ = await rig.audit()
            assert (lost.what, lost.detail, kept.what, kept.number) == (
                "audit.lost",
                {"entries": 10},
                "log.level",
                REFUSED_ENTRIES,
            )
