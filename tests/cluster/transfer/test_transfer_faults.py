"""Uploads from node a to node b, while links, actors, nodes and disks fail. `-s` shows the figures."""

import asyncio
import filecmp
import os
import random
import re
import shutil
import signal
import time
from pathlib import Path

import msgpack
import pytest
import pytest_asyncio
from blake3 import blake3

from majula.errors import Conflict, DiskFull, InvalidRequest
from majula.transfer import operations as transfer
from majula.transfer.partial import hidden_names
from majula.transfer.protocol import BLOCK_BYTES
from tests import small_disk
from tests.cluster.rigs.mesh_rig import PAIR, PATIENT, MeshRig
from tests.cluster.rigs.node_rig import record_recovery
from tests.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.asyncio(loop_scope="module")

MB = 1_000_000
UNDER_WAY = 6 * MB  # more than a window and a block


class Uploads:
    """Of the file `source`, into the folder `target`."""

    def __init__(self, mesh, client, source, target):
        self.mesh, self.client, self.source, self.target = mesh, client, source, target
        self.relay = mesh.relays["b", "a"]
        self._before = self.relay.passed["back"]

    @property
    def sent(self):
        return self.relay.passed["back"] - self._before

    def make(self, mb):
        block = random.randbytes(MB)
        with self.source.open("wb") as file:
            file.writelines(block for _ in range(mb))

    async def start(self, name="film", wait_s=30):
        request = transfer.TransferStartRequest("upload", "b", str(self.source), str(self.target / name), wait_s=wait_s)
        return await self.client.ask(transfer.START, request)

    async def until_state(self, line, *states):
        """Its line, once it has ended or is in one of these states."""
        async with asyncio.timeout(TIMEOUT_S):
            while line.state not in (*states, *transfer.FINAL):
                (line,) = (await self.client.transfers(id=line.id, wait_s=0.1)).transfers
        return line

    async def until_sent(self, count):
        async with asyncio.timeout(TIMEOUT_S):
            await self.relay.until(lambda: self.sent >= count)

    async def arrives(self, line):
        line = await self.until_state(line)
        assert (line.state, line.error) == ("done", "")
        assert await asyncio.to_thread(filecmp.cmp, self.source, line.remote_path, shallow=False)

    def hidden(self):
        return list(self.target.rglob(".*"))


def peak_mib(pid):
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())[1]) / 1_024


@pytest.fixture(scope="module")
def shared(tmp_path_factory):
    return tmp_path_factory.mktemp("shared")


@pytest_asyncio.fixture(loop_scope="module", scope="module")
async def mesh(tmp_path_factory, shared):
    folder = tmp_path_factory.mktemp("faults")
    more = {"*": PATIENT, "b": f"files: [{{path: '{shared}', write: true}}, {{path: '{folder}'}}]"}
    async with MeshRig(folder, relays=PAIR, more=more, module="tests.cluster.rigs.bad_disk_node") as mesh:
        yield mesh


@pytest_asyncio.fixture(loop_scope="module")
async def uploads(mesh, shared, tmp_path):
    found = Uploads(mesh, await mesh.client("a"), tmp_path / "film", shared / tmp_path.name)
    found.target.mkdir()
    found.make(30)
    yield found
    found.relay.forge = None
    found.source.unlink()
    shutil.rmtree(found.target)


@pytest.fixture
def record(request):
    def record(role, fault, began):
        seconds = time.monotonic() - began
        print(f"{role}, {fault}: {seconds:.2f} s")
        record_recovery(role, fault, seconds, request.node.nodeid.partition("[")[0])

    return record


@pytest.mark.parametrize("mb", [12, pytest.param(200, marks=pytest.mark.long)])
async def test_disk_that_hangs_holds_up_no_other_transfer_and_memory_is_bounded(uploads, mesh, mb):
    uploads.make(mb)
    (uploads.target / "film.hangs").touch()
    idle = [peak_mib(await node.pid("transfer")) for node in mesh.nodes.values()]
    hanging = await uploads.start()
    for line in await asyncio.gather(*(uploads.start(str(number)) for number in range(7))):
        await uploads.arrives(line)
    assert not (uploads.target / "film").exists()
    peaks = [peak_mib(await node.pid("transfer")) for node in mesh.nodes.values()]
    print(f"peak resident MiB of sender and receiver: {peaks}; before: {idle}")
    (uploads.target / "film.hangs").unlink()
    await uploads.arrives(hanging)
    # Growth, not the sum: most of that is the interpreter's, and is shared with the other processes of the node.
    assert max(peak - before for peak, before in zip(peaks, idle, strict=True)) < 24


async def test_eight_run_and_the_others_wait_in_order_and_keep_their_targets(uploads):
    uploads.source.write_bytes(b"short")
    for number in range(10):
        (uploads.target / f"{number}.hangs").touch()
    lines = [await uploads.start(str(number), wait_s=0) for number in range(10)]
    with pytest.raises(Conflict, match=lines[9].id):
        await uploads.start("9")
    refused = asyncio.create_task(uploads.start(uploads.source))  # outside of `files`, which only node b can tell
    (uploads.target / "0.hangs").unlink()
    await uploads.until_state(lines[8], "running")
    states = {line.id: line.state for line in (await uploads.client.transfers()).transfers}
    assert [states[line.id] for line in lines] == ["done", *["running"] * 8, "queued"]
    for path in uploads.target.glob("*.hangs"):
        path.unlink()
    with pytest.raises(InvalidRequest, match="outside"):
        await refused
    for line in lines:
        await uploads.arrives(line)


async def test_share_around_the_data_directory_gives_no_key_away(uploads, mesh, tmp_path):
    key = mesh.nodes["b"].folder / "data" / "identity.key"
    with pytest.raises(InvalidRequest, match="data_dir"):
        await uploads.client.ask(
            transfer.START, transfer.TransferStartRequest("download", "b", f"{tmp_path}/", str(key), wait_s=30)
        )


async def test_exception_fails_that_transfer_only(uploads, mesh, record):
    uploads.make(2)
    (uploads.target / "film.raises").touch()
    pid, began = await mesh.nodes["b"].pid("transfer"), time.monotonic()
    bad, good = await uploads.start(wait_s=0), await uploads.start("good")
    bad = await uploads.until_state(bad)
    await uploads.arrives(good)
    record("transfer", "exception", began)
    assert (bad.state, bad.error, await mesh.nodes["b"].pid("transfer")) == ("failed", "RuntimeError at node b", pid)
    await until(lambda: not uploads.hidden(), poll_s=0.01)


@pytest.mark.parametrize("times", [3, 4])
async def test_block_with_a_wrong_digest_is_sent_again_three_times(uploads, record, times):
    mark, left, began = b"the relay changes this", times, time.monotonic()
    uploads.source.write_bytes(mark)

    def forge(chunk, direction):
        nonlocal left
        if not left or mark not in chunk:
            return chunk
        left -= 1
        return chunk.replace(mark, mark.upper())

    uploads.relay.forge = forge
    line = await uploads.until_state(await uploads.start(wait_s=0))
    assert left == 0
    if times == 3:
        await uploads.arrives(line)
        record("transfer", "wrong digest", began)
    else:
        assert line.state == "failed" and "wrong digest" in line.error
        await until(lambda: not os.listdir(uploads.target), poll_s=0.01)


async def test_full_disk_leaves_no_final_name_and_the_copy_goes_on_when_there_is_room(uploads, mesh, record):
    with small_disk.mounted(uploads.target / "disk", kib=32_000) as disk:
        line = await uploads.start("disk/film", wait_s=0)
        await uploads.until_sent(UNDER_WAY)
        small_disk.fill(disk / "filler")
        line = await uploads.until_state(line, "waiting")
        assert (line.state, line.code, (disk / "film").exists()) == ("waiting", DiskFull.code, False)
        with pytest.raises(DiskFull):
            await uploads.start("disk/second")
        operator = await mesh.client("a")
        async with asyncio.timeout(TIMEOUT_S):
            while f"the transfer {line.id} waits: " not in (await operator.status()).problem:
                await asyncio.sleep(0.1)
        (disk / "filler").unlink()
        began = time.monotonic()
        await uploads.arrives(line)
        record("transfer", "disk full", began)


async def test_transfer_fails_when_its_share_is_withdrawn(uploads, mesh):
    (uploads.target / "film.hangs").touch()
    line, operator, config = await uploads.start(), await mesh.client("b"), mesh.nodes["b"].config
    before = config.read_text()
    config.write_text(before.replace("write: true", "write: false"))
    await operator.reload_config()
    line = await uploads.until_state(line)
    config.write_text(before)
    await operator.reload_config()
    assert line.state == "failed" and "write: true" in line.error
    (uploads.target / "film.hangs").unlink()
    await until(lambda: not os.listdir(uploads.target), poll_s=0.01)


async def test_partial_files_are_removed_although_the_request_for_that_breaks_off(uploads, mesh):
    (uploads.target / "film.hangs").touch()  # so the removal waits, too
    line = await uploads.start()
    await until(uploads.hidden, poll_s=0.01)
    await uploads.client.ask(transfer.CANCEL, transfer.TransferCancelRequest(line.id))
    await mesh.nodes["b"].kill("transfer")
    (uploads.target / "film.hangs").unlink()
    await until(lambda: not os.listdir(uploads.target), poll_s=0.01)


async def test_running_transfer_fails_and_leaves_no_file_when_its_node_is_denied(uploads, mesh):
    (uploads.target / "film.hangs").touch()
    line, operator = await uploads.start(), await mesh.client("b")
    await operator.change_config({"mesh": {"remote_policy": [{"nodes": ["a"], "deny": ["*:*"]}]}})
    line = await uploads.until_state(line)
    await operator.change_config({"mesh": {"remote_policy": None}})
    assert (line.state, line.code) == ("failed", "permission_denied")
    (uploads.target / "film.hangs").unlink()
    await until(lambda: not os.listdir(uploads.target), poll_s=0.01)


async def test_transfer_without_progress_is_given_up_and_its_partial_files_are_removed(uploads):
    (uploads.target / "film.hangs").touch()
    await uploads.client.change_config({"transfer": {"give_up_s": 1}})
    line = await uploads.until_state(await uploads.start(wait_s=0))
    await uploads.client.change_config({"transfer": None})
    assert line.state == "failed" and "no progress" in line.error
    (uploads.target / "film.hangs").unlink()
    await until(lambda: not os.listdir(uploads.target), poll_s=0.01)


@pytest.mark.parametrize(
    ("node", "fault"),
    [("a", "SIGKILL"), ("b", "SIGKILL"), ("b", "SIGSTOP"), pytest.param("a", "SIGSTOP", marks=pytest.mark.long)],
)
async def test_copy_goes_on_from_its_last_block_when_an_actor_fails(uploads, mesh, record, node, fault):
    pid = await mesh.nodes[node].pid("transfer")
    line = await uploads.start(wait_s=0)
    await uploads.until_sent(18 * MB)
    os.kill(pid, signal.Signals[fault])
    began = time.monotonic()
    await until((uploads.target / "film").exists, poll_s=0.01)
    record("transfer" if node == "b" else "transfer at the sender", fault, began)
    await uploads.arrives(line)
    assert uploads.sent < 30 * MB + 2 * UNDER_WAY


async def test_copy_of_20_gb_goes_on_at_90_percent_when_the_other_node_returns(uploads, mesh, record):
    size = 20_000 * MB
    with uploads.source.open("wb") as file:
        file.seek(size - 1)
        file.write(b"!")
    (uploads.target / "film.hangs").touch()  # at the last block: all others are holes
    part, journal = (uploads.target / name.decode() for name in hidden_names(b"film"))
    line = await uploads.start(wait_s=0)
    await until(lambda: part.exists() and part.stat().st_size, poll_s=0.01)
    await mesh.stop("b")
    blocks, digest = size * 9 // 10 // BLOCK_BYTES, blake3(bytes(BLOCK_BYTES)).digest()
    with journal.open("rb") as file:
        records = [next(msgpack.Unpacker(file)), *[digest] * (blocks - 64), True, *[digest] * 64]
    journal.write_bytes(b"".join(map(msgpack.packb, records)))
    os.truncate(part, blocks * BLOCK_BYTES)
    await mesh.restart("b")
    began = time.monotonic()
    await until(lambda: part.stat().st_size != blocks * BLOCK_BYTES, poll_s=0.01)
    record("transfer", "node restart", began)
    assert part.stat().st_size > blocks * BLOCK_BYTES
    assert (await uploads.client.ask(transfer.CANCEL, transfer.TransferCancelRequest(line.id))).state == "cancelled"
    (uploads.target / "film.hangs").unlink()
    await until(lambda: not os.listdir(uploads.target), poll_s=0.01)


@pytest.mark.parametrize(
    ("mb", "faults", "most_twice"),
    [
        (90, ["cut", "restart"], 0.2),
        pytest.param(2_000, [*["cut", "a", "cut", "b", "cut"] * 3, "restart", "cut"], 0.05, marks=pytest.mark.long),
    ],
)
async def test_little_is_sent_twice_through_cuts_kills_and_a_restart(uploads, mesh, mb, faults, most_twice):
    uploads.make(mb)
    line = await uploads.start(wait_s=0)
    for number, fault in enumerate(faults, 1):
        await uploads.until_sent(mb * MB * number / (len(faults) + 1))
        assert not (uploads.target / "film").exists()
        if fault == "cut":
            assert uploads.relay.kill()
        elif fault == "restart":
            await mesh.stop("a")
            await mesh.restart("a")
            uploads.client = await mesh.client("a")
        else:
            await mesh.nodes[fault].kill("transfer")
    await uploads.arrives(line)
    twice = uploads.sent / (mb * MB) - 1
    print(f"sent twice, with all headers: {twice:.2%}")
    assert twice < most_twice
