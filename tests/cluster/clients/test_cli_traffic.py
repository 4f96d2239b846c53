"""`pub`, `sub`, `call`, `services`, `send` and `receive` as a person types them, against a node that runs."""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

import majula
from majula.testing import SyncNode
from tests.cluster.rigs.node_rig import REPOSITORY
from tests.cluster.rigs.shared_node import until_deserted
from tests.cluster.rigs.terminal import MAJULA, Terminal
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.compact


@pytest.fixture(scope="module")
def shell() -> Iterator[Terminal]:
    """One node for all tests here."""
    with SyncNode() as started:
        yield Terminal(started)


def test_subscriber_prints_what_is_published_and_ends_quietly_when_its_pipe_closes(shell: Terminal) -> None:
    assert shell.run("pub", "rooms.attic", '{"celsius": 21.5}', "--retain") == (0, "", "")
    subscriber = subprocess.Popen(
        [*MAJULA, "sub", "rooms.*", "--retained"],
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        cwd=REPOSITORY,
        env={**os.environ, "MAJULA_ADDRESS": shell.address},
    )
    assert subscriber.stdout is not None and subscriber.stderr is not None
    # The retained value says that the subscription is in force.
    assert subscriber.stdout.readline() == b'rooms.attic  {"celsius": 21.5}\n'
    assert shell.run("pub", "rooms.cellar", "cold") == (0, "", "")
    assert shell.run("pub", "rooms.hall", "--lines", given="null\n[1]\n")[0] == 0
    assert [subscriber.stdout.readline() for _ in range(3)] == [
        b"rooms.cellar  cold\n",
        b"rooms.hall  null\n",
        b"rooms.hall  [1]\n",
    ]
    subscriber.stdout.close()  # what `| head -3` does
    with majula.sync.connect(shell.address) as client:
        while subscriber.poll() is None:  # it hears of it when it writes
            client.publish("rooms.hall", 2, ack=True)
    assert (subscriber.returncode, subscriber.stderr.read()) == (0, b"")
    subscriber.stderr.close()


def test_subscriber_with_wildcards_of_mqtt_reads_the_pattern_that_was_meant(shell: Terminal) -> None:
    ended = subprocess.run(
        [*MAJULA, "sub", "home/#", "--for", "0.1s"],
        capture_output=True,
        cwd=REPOSITORY,
        env={**os.environ, "MAJULA_ADDRESS": shell.address},
    )
    assert b"home.>" in ended.stderr


def test_subscriber_that_gets_too_little_in_time_says_so(shell: Terminal) -> None:
    code, out, error = shell.run("sub", "nothing", "--count", "1", "--for", "0.2s")
    assert (code, out) == (7, "")
    assert "1 of 1 messages did not arrive within 0.2 s [deadline_exceeded]" in error


def test_call_prints_the_answer_alone(shell: Terminal) -> None:
    assert shell.run("call", "add", "a=2", "b=3", "--provider", "init") == (0, '{"sum": 5}\n', "")


def test_call_in_json_tells_how_long_it_took(shell: Terminal) -> None:
    answer = json.loads(shell.run("call", "reverse", "s=abc", "--provider", "init", "--json")[1])
    assert answer["result"] == {"reversed": "cba"}
    assert answer["took_ms"] > 0


def test_call_of_what_nobody_offers_fails_with_its_code(shell: Terminal) -> None:
    code, out, error = shell.run("call", "nosuch")
    assert (code, out) == (5, "")
    assert error.splitlines()[0].endswith("[no_provider]")


def test_error_of_a_handler_reaches_the_terminal_harmless(shell: Terminal) -> None:
    def fail() -> None:
        raise ValueError("red \x1b[31m")

    with majula.sync.connect(shell.address) as client:
        client.register("fail", fail)
        code, _, error = shell.run("call", "fail")
    assert code == 8
    assert "red \\x1b[31m" in error


def test_call_prints_each_item_of_a_stream_and_fails_after_them_if_it_breaks(shell: Terminal) -> None:
    def words(fail: bool = False) -> Iterator[object]:
        yield from ("a", {"left_s": round(majula.current_call().remaining_s, -3)})
        if fail:
            raise ValueError("no more")

    with majula.sync.connect(shell.address) as client:
        client.register("words", words)
        assert shell.run("call", "words") == (0, 'a\n{"left_s": 4000.0}\n', "")
        code, out, error = shell.run("call", "words", "fail=true", "--json", "--timeout", "60")
    assert [json.loads(line)["result"] for line in out.splitlines()] == ["a", {"left_s": 0}]
    assert (code, "no more" in error) == (8, True)


def test_command_answers_calls(shell: Terminal) -> None:
    script = 'read given; test "$given" != bad || { echo \'that is bad\' >&2; exit 1; }; echo "[$given]"'
    provider = subprocess.Popen(
        [*MAJULA, "reply", "box", "--note", "in brackets", "--", "sh", "-c", script],
        stderr=subprocess.PIPE,
        cwd=REPOSITORY,
        env={**os.environ, "MAJULA_ADDRESS": shell.address},
    )
    assert provider.stderr is not None
    with provider.stderr:
        assert provider.stderr.readline() == b"offering box at n1\n"
        assert shell.run("call", "box", '{"a": 1}') == (0, '[{"a": 1}]\n', "")
        assert shell.run("call", "box", "version=3.10") == (0, '[{"version": 3.10}]\n', "")
        assert shell.run("call", "box", "bad") == (8, "", "Error: that is bad [remote_error]\n")
        provider.terminate()
        assert (provider.wait(TIMEOUT_S), provider.stderr.read()) == (0, b"box: that is bad\n")


def test_services_lists_functions_with_their_providers(shell: Terminal) -> None:
    assert {"add", "echo"} <= {one["name"] for one in json.loads(shell.run("services", "--json")[1])["services"]}


def test_command_line_that_makes_no_sense_is_told_so(shell: Terminal) -> None:
    code, _, error = shell.run("pub", "a.b")
    assert code == 2
    assert "give a MESSAGE or --lines [invalid_request]" in error
    code, _, error = shell.run("pub", "rooms.hall", "-", "--lines", given="1\n")
    assert (code, "give either a MESSAGE or --lines, not both" in error) == (2, True)


def test_message_is_delivered_to_the_client_that_is_named(shell: Terminal) -> None:
    with majula.sync.connect(shell.address, client_id="bob") as bob:
        assert shell.run("send", "bob", '{"hi": 1}', "--client-id", "alice") == (0, "delivered\n", "")
        message = next(bob.messages())
        assert (message.source, message.payload) == ("alice", {"hi": 1})


def test_message_to_nobody_fails_with_its_code(shell: Terminal) -> None:
    code, out, error = shell.run("send", "nobody", "x", "--ttl", "3s")  # it expires if the gateway has not refused it by then
    assert (code, out) == (5, "")
    assert error.endswith("[no_route]\n")


def test_broadcast_says_how_many_have_it(shell: Terminal) -> None:
    asyncio.run(until_deserted(shell.node))
    with majula.sync.connect(shell.address) as client:
        assert shell.run("send", "--all", "x") == (0, "delivered 1 written 0 of 1\n", "")
        assert shell.run("send", "--all", '{"price": 21.50}')[0] == 0
        _, typed = itertools.islice(client.messages(), 2)
        assert (typed.data, typed.payload) == (b'{"price": 21.50}', {"price": 21.5})


def test_received_message_is_printed_with_its_sender(shell: Terminal) -> None:
    with majula.sync.connect(shell.address, client_id="ann") as ann, ThreadPoolExecutor(1) as pool:
        # Repeated until cid is there, delivered once.
        sending = pool.submit(ann.send, "cid", "hello", ttl_s=TIMEOUT_S)
        assert shell.run("receive", "--client-id", "cid", "--count", "1") == (0, "ann  hello\n", "")
        assert sending.result() == "delivered"


@pytest.mark.parametrize("command", [("pub", "lines"), ("store", "append", "lines", "job")])
def test_error_names_its_line_of_standard_input(shell: Terminal, command: tuple[str, ...]) -> None:
    with majula.sync.connect(shell.address) as client:
        client.change_config({"stores": [{"name": "lines", "attempts": 0, "max_age_s": "7d"}]})
    code, _, error = shell.run(*command, "--lines", given=f"1\nNaN\n{'x' * (2 << 20)}\n4\n")
    assert code == 1 and error.startswith("Error: line 3: ") and "[too_large]" in error
    _, _, error = shell.run(*command, "--lines", "--skip-blank", given=f"\n\n{'x' * (2 << 20)}\n")
    assert error.startswith("Error: line 3: ")


@pytest.mark.parametrize("command", [("pub", "lines"), ("store", "append", "lines", "job")])
def test_skip_blank_needs_lines(shell: Terminal, command: tuple[str, ...]) -> None:
    code, _, error = shell.run(*command, "", "--skip-blank")
    assert code == 2 and "--skip-blank needs --lines" in error


def test_blank_line_becomes_a_job_unless_it_is_skipped_and_the_others_have_the_same_ids(shell: Terminal) -> None:
    command = ("store", "append", "blanks", "job", "--lines", "--id", "file")
    with majula.sync.connect(shell.address) as client:
        store = client.create_store("blanks", attempts=0)
        assert shell.run(*command, "--skip-blank", given="a\n\u00a0\nb\n") == (0, "1\n2\n", "")
        code, output, error = shell.run(*command, given="a\n\nb\n")
        assert (code, output) == (0, "1\n3\n2\n")
        assert "line 2 is blank" in error and "--skip-blank" in error
        assert [(job.id, job.payload) for job in store.peek()] == [("file.1", "a"), ("file.3", "b"), ("file.2", "")]


def test_empty_line_deletes_the_retained_value_unless_it_is_skipped(shell: Terminal) -> None:
    options = ("--lines", "--retain", "--json")
    code, output, error = shell.run("pub", "blank.deleted", *options, given="1\n\n")
    assert (code, json.loads(output)["published"]) == (0, 2)
    assert "line 2 is blank and deletes the retained value" in error
    code, output, error = shell.run("pub", "blank.kept", *options, "--skip-blank", given="1\n\n")
    assert (code, json.loads(output)["published"], error) == (0, 1, "")
    assert shell.run("sub", "blank.*", "--retained", "--count", "1")[1] == "blank.kept  1\n"


def test_numbers_reach_subscribers_and_receivers_as_typed_and_programs_as_numbers(shell: Terminal) -> None:
    assert shell.run("pub", "typed", "21.50", "--retain")[0] == 0
    assert shell.run("sub", "typed", "--retained", "--count", "1")[1] == "typed  21.50\n"
    assert '"payload": 21.50,' in shell.run("sub", "typed", "--retained", "--count", "1", "--json")[1]
    with majula.sync.connect(shell.address) as client:
        assert client.subscribe("typed", retained=True).receive().payload == 21.5
    with subprocess.Popen([*MAJULA, "send", "typist", "1234e56", "--client-id", "bob", "-a", shell.address], cwd=REPOSITORY):
        assert shell.run("receive", "--client-id", "typist", "--count", "1")[1] == "bob  1234e56\n"


def test_numbers_reach_the_followers_of_a_log_as_typed(shell: Terminal) -> None:
    with majula.sync.connect(shell.address) as client:
        store = client.create_store("versions", kind="log")
        assert shell.run("store", "append", "versions", "python", "3.10")[0] == 0
        assert [message.payload for message in store.peek()] == [3.1]
    assert shell.run("store", "history", "versions", "python")[1] == "1  python  3.10\n"
    assert '"payload": 3.10,' in shell.run("store", "follow", "versions", "python", "--last", "1", "--count", "1", "--json")[1]


def test_raft_refuses_a_number_that_it_would_change(shell: Terminal) -> None:
    code, _, error = shell.run("raft", "put", "settings", "python", "3.10")
    assert code == 2 and """write 3.1 for a number, or '"3.10"' for a text""" in error


def test_records_beside_a_broken_one_are_sent_and_the_command_fails(shell: Terminal) -> None:
    given = '{"id": 1}\n{"id": 2},\n{"id": 3}\n'
    with majula.sync.connect(shell.address) as client, client.subscribe("records") as subscription:
        store = client.create_store("records")
        for command in (("pub", "records"), ("store", "append", "records", "job")):
            code, output, error = shell.run(*command, "--lines", "--json", given=given)
            assert code == 2 and output and error.startswith("line 2 is left out")
        assert (
            [subscription.receive().payload for _ in range(2)] == [job.payload for job in store.peek()] == [{"id": 1}, {"id": 3}]
        )


def test_numbers_reach_the_readers_and_workers_of_a_queue_as_typed(shell: Terminal) -> None:
    with majula.sync.connect(shell.address) as client:
        client.create_store("builds")
    assert shell.run("store", "append", "builds", "job", "--lines", given='3.10\n1234e56\n{"at":-0}\n')[0] == 0
    assert '"payload": 3.10,' in shell.run("store", "peek", "builds", "--json")[1]
    assert shell.run("store", "consume", "builds", "c", "--count", "1")[1] == "1  job  3.10\n"
    worker = [*MAJULA, "store", "consume", "builds", "c", "--count", "2", "-a", shell.address, "--", "cat"]
    assert subprocess.run(worker, capture_output=True, cwd=REPOSITORY, check=True).stdout == b'1234e56{"at":-0}'
