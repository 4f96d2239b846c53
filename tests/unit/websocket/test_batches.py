"""Only a client that knows BATCH gets one."""

import json
import os
import subprocess
import sys

import pytest

from majula.api.websocket.dialects import JsonDialect
from majula.gateway.fanout import SharedFrame
from majula.wire.frames import encode_frame, encode_run
from majula.wire.headers import JSON, Publish
from majula.wire.websocket import Text, encode_text
from tests.releases import RELEASES, REPOSITORY, release_tree

RUN = encode_frame(Publish("t", JSON), encode_run([b"1", b"2"]))
DELIVERIES = [b'{"method":"SUB_RESULT","topic":"t","args":%d}' % number for number in (1, 2)]
APART = b"".join(map(encode_text, DELIVERIES))
TOGETHER = encode_text(b'{"method":"BATCH","packages":[%b]}' % b",".join(DELIVERIES))
PUBLICATION = {"method": "PUBLISH", "topic": "t", "args": 1}
# The clients of these releases get batches without asking for them.
BEFORE_BATCH_OPTION = ("preview", "0.1.0", "0.2.0", "0.3.0", "0.3.0-2", "0.4.0")
PRINT_HELLO = """
import inspect
from majula.api.sdk.packages import JsonPackages
from majula.wire.frames import FrameReader, encode_frame
from majula.wire.headers import Hello

options = {name: "c" for name in ("gateway", "name") if name in inspect.signature(JsonPackages).parameters}
(text,) = JsonPackages(**options).render(*FrameReader(limit_bytes=1024).feed(encode_frame(Hello(1, "c"))))
print(text.decode())
"""


def registration(id=1, **args):
    return {"method": "REGISTER_CLIENT", "id": id, "args": args}


def batch(*packages):
    return {"method": "BATCH", "packages": packages}


def after(*packages, is_v1=True):
    dialect = JsonDialect(batches=is_v1, nesting=64)
    dialect.bind(client_id="c", secret="", node_id="n")
    for package in packages:
        dialect.receive(Text(json.dumps(package, separators=(",", ":")).encode()))
    return dialect


@pytest.mark.parametrize(
    "sent",
    [
        [],
        [registration()],
        [registration("hello", flows=True)],
        [registration(client_id="c", secret="", flows=True, msgpack=True, hold=True)],
        [registration("hello", client_id="c", secret="", flows=True, batch=False)],
        [registration(msgpack=True), PUBLICATION | {"args": {"base64": "AQ=="}}],
        [PUBLICATION | {"topic": "packages"}],
        [PUBLICATION | {"args": batch()}],
        [registration(batch=False), batch(PUBLICATION)],
        [batch(registration(batch=False))],
    ],
)
def test_plain_client_gets_one_package_in_each_message(sent):
    assert after(*sent).render([RUN]) == APART


@pytest.mark.parametrize("sent", [registration(batch=True), batch(PUBLICATION), batch({"method": "HEARTBEAT"}), batch()])
def test_client_of_v1_gets_batches_after_it_has_asked_or_has_sent_one(sent):
    assert after(sent).render([RUN]) == TOGETHER
    assert b"BATCH" not in after(sent, is_v1=False).render([RUN])


@pytest.mark.parametrize("kind", [bytes, SharedFrame])
def test_clients_of_each_form_share_their_own_write(kind):
    frames = [kind(bytearray(RUN))]
    if kind is SharedFrame:
        frames[0].renderings = {}
    writes = [after(registration(batch=wish)).render(frames) for wish in (True, False, True, None)]
    assert writes == [TOGETHER, APART, TOGETHER, APART]
    assert writes[0] is writes[2] and writes[1] is writes[3]


@pytest.mark.slow
@pytest.mark.parametrize("version", [*RELEASES, "current"])
def test_python_client_of_each_release_gets_batches(version):
    tree = REPOSITORY if version == "current" else release_tree(version)
    printed = subprocess.check_output([sys.executable, "-c", PRINT_HELLO], cwd=tree, env=os.environ | {"PYTHONPATH": str(tree)})
    hello = json.loads(printed)
    assert ("batch" in hello["args"]) == (version not in BEFORE_BATCH_OPTION)
    assert after(hello).render([RUN]) == TOGETHER


def test_single_package_is_not_wrapped_in_a_batch():
    frame = encode_frame(Publish("t", JSON), encode_run([b"1"]))
    assert after(registration(batch=True)).render([frame]) == encode_text(DELIVERIES[0])
