"""What the methods of a JSON client become, and which packages answer them."""

import json

import msgspec
import pytest

from majula.api.packages.packages import Packages
from majula.transfer.operations import TransferLine
from majula.wire import headers
from majula.wire.frames import encode_frame, encode_run, split_frame, split_run
from majula.wire.headers import JSON, MSGPACK, OUTDATED, RAW, RETAIN, Fault

PUBLISH = {"method": "PUBLISH", "topic": "t", "args": 1}
HEARTBEAT = {"method": "HEARTBEAT"}
CALL = {"method": "RPC", "fun": "f", "invokeid": 7}
PUT = {"method": "PUT_IN_GROUP", "invokeid": 7, "args": {"group": "g", "key": "k", "value": 1}}
STATUS = {"method": "GET_ELECTION_STATUS", "args": {"group": "g", "invokeid": 7}}
CONNECT = {"method": "CONNECT_TO_NODE", "args": {"target_node_id": "b", "invokeid": 7}}


class Client:
    """A client's packages go in, and decoded frames and packages come out."""

    def __init__(self, *, is_v1=True, **options):
        self.refused_calls = []
        self.packages = Packages(
            batches=is_v1, client_id="c", node_id="n1", count_refused_call=self.refused_calls.append, **options
        )

    def send(self, package):
        """Return the headers and bodies for the gateway, and the packages that answer at once."""
        taken = self.packages.receive(json.dumps(package, separators=(",", ":")).encode())
        return [split_frame(frame) for frame in taken.frames], [json.loads(answer) for answer in taken.answers]

    def frame(self, package):
        (frame,), answers = self.send(package)
        assert not answers
        return frame

    def answer(self, package):
        frames, (answer,) = self.send(package)
        assert not frames
        return answer

    def get(self, header, body=b""):
        return [json.loads(text) for text in self.packages.render_frames([encode_frame(header, body)])]

    @property
    def gets_batches(self):
        return len(self.packages.join([b"{}", b"{}"])) == 1


def batch(*packages):
    return {"method": "BATCH", "packages": packages}


def registration(**args):
    return {"method": "REGISTER_CLIENT", "args": args}


# --- the options of a session


@pytest.mark.parametrize(
    ("package", "gets_batches"),
    [
        (batch(PUBLISH), True),
        (batch(HEARTBEAT), True),
        (batch(HEARTBEAT) | {"id": 1}, True),
        (registration(client_id="c", secret="", flows=True) | {"id": "hello"}, True),
        (registration(msgpack=True), False),
        ({"method": "PUBLISH", "topic": "t", "args": {"msgpack": "AQ=="}}, False),
    ],
)
def test_client_gets_batches_once_it_has_shown_that_it_knows_them(package, gets_batches):
    client = Client()
    client.send(registration(msgpack=True))
    client.send(package)
    assert client.gets_batches == gets_batches


def test_client_that_has_declined_batches_gets_none_after_sending_one():
    client = Client()
    client.send(registration(batch=False))
    client.send(batch(PUBLISH))
    assert not client.gets_batches


def test_single_package_is_not_wrapped_in_a_batch():
    client = Client()
    client.send(registration(batch=True))
    assert client.packages.join([]) == []
    assert client.packages.join([b"{}"]) == [b"{}"]


def test_go_api_ignores_the_options_of_v1():
    client = Client(is_v1=False)
    ack = client.answer(registration(batch=True, msgpack=True, hold=True) | {"id": 1})
    assert "msgpack" not in ack["result"]
    assert not client.gets_batches


def test_client_that_knows_hold_tells_the_gateway():
    assert Client().frame(registration(hold=True)) == (headers.Hold(), b"")


@pytest.mark.parametrize(("pending_calls", "announced"), [(0, {}), (5, {"pending_calls": 5}), (4_096, {})])
def test_limit_of_calls_is_announced_only_if_it_is_lower_than_usual(pending_calls, announced):
    client = Client(message_bytes=999, pending_calls=pending_calls)
    result = client.answer(registration(msgpack=True) | {"id": 1})["result"]
    assert (result["msgpack"], result["limits"]) == (True, {"message_bytes": 999} | announced)


def test_sessions_share_an_encoding_only_if_they_get_the_same_packages():
    plain, batching, exact = Client(), Client(), Client()
    batching.send(registration(batch=True))
    exact.send(registration(msgpack=True))
    sessions = [client.packages for client in (plain, batching, exact, Client(is_v1=False))]
    assert plain.packages.encoding == batching.packages.encoding
    assert len({session.encoding for session in sessions}) == 3
    assert len({session.text_encoding for session in sessions}) == 4


@pytest.mark.parametrize("method", ["HEARTBEAT", "QUIT"])
def test_heartbeat_and_quit_are_acknowledged_if_they_have_an_id(method):
    _, answers = Client().send({"method": method, "id": 4})
    assert answers == [{"method": "ACK", "id": 4}]


# --- publications


@pytest.mark.parametrize(
    ("option", "header"),
    [
        ({"ack": True}, headers.Publish("t", JSON, request=1)),
        ({"id": 4}, headers.Publish("t", JSON, request=1)),
        ({"retain": True}, headers.Publish("t", JSON, RETAIN)),
        ({"headers": {"k": "v"}}, headers.Publish("t", JSON, headers={"k": "v"})),
    ],
)
def test_publication_with_an_option_joins_no_run(option, header):
    frames, _ = Client().send(batch(PUBLISH, PUBLISH | option, PUBLISH))
    assert [sent for sent, _ in frames] == [headers.Publish("t", JSON), header, headers.Publish("t", JSON)]


def test_run_in_a_mixed_batch_ends_where_the_encoding_changes():
    client = Client()
    client.send(registration(msgpack=True))
    frames, _ = client.send(batch(HEARTBEAT, PUBLISH, PUBLISH, PUBLISH | {"args": {"base64": "AQ=="}}))
    assert [(header.encoding, split_run(body)) for header, body in frames] == [(JSON, [b"1", b"1"]), (RAW, [b"\x01"])]


def test_run_in_a_mixed_batch_is_no_larger_than_the_run_of_the_largest_message():
    frames, _ = Client(message_bytes=11).send(batch(HEARTBEAT, *[PUBLISH] * 7))
    assert [len(body) for _, body in frames] == [15, 15, 5]


@pytest.mark.parametrize(("fields", "payload"), [({"msg": 2}, b"2"), ({}, b"{}")])
@pytest.mark.parametrize("is_in_batch", [False, True])
def test_publication_without_args_has_its_alias_or_an_empty_object(fields, payload, is_in_batch):
    package = {"method": "PUBLISH", "topic": "t"} | fields
    _, body = Client().frame(batch(package) if is_in_batch else package)
    assert split_run(body) == [payload]


def test_topic_that_fits_no_header_is_refused_in_a_batch():
    assert Client().answer(batch(PUBLISH | {"topic": "t" * 70_000}))["code"] == "too_large"


@pytest.mark.parametrize(
    "text",
    [
        b'{"method":"BATCH","method":"BATCH","packages":[]}',
        b'{"method":"BATCH","packages":[],"packages":[]}',
        b'{"method":"BATCH","packages":[],"p\\u0061ckages":[]}',
    ],
)
def test_key_that_is_repeated_around_the_packages_of_a_batch_is_refused(text):
    (answer,) = Client().packages.receive(text).answers
    assert b"repeated" in answer


def test_repeated_key_within_a_package_is_refused_for_that_package_alone():
    taken = Client().packages.receive(b'{"method":"BATCH","packages":[{"method":"QUIT"},{"method":"QUIT","id":1,"id":2}]}')
    assert (len(taken.frames), len(taken.answers)) == (1, 1)


def test_delivery_has_the_version_and_the_mark_of_an_outdated_value():
    (package,) = Client().get(headers.Publish("t", JSON, OUTDATED, version="5.n1"), encode_run([b""]))
    assert package == {"method": "SUB_RESULT", "topic": "t", "outdated": True, "version": "5.n1"}


# --- subscriptions and functions


@pytest.mark.parametrize(
    ("package", "header"),
    [
        ({"method": "SUBSCRIBE", "topic": "t", "held": ["t"]}, headers.Subscribe(1, "t", held=("t",))),
        ({"method": "UNSUBSCRIBE", "topic": "t", "pattern": True, "queue": "q"}, headers.Unsubscribe(1, "t", True, "q")),
        ({"method": "REGISTER_RPC", "fun": "f", "idempotent": True}, headers.Register(1, "f", idempotent=True)),
        ({"method": "UNREGISTER_RPC", "fun": "f"}, headers.Unregister(1, "f")),
    ],
)
def test_package_becomes_the_header_with_its_fields(package, header):
    assert Client().frame(package) == (header, b"")


# --- calls


@pytest.mark.parametrize(
    ("fields", "node", "provider", "arguments"),
    [
        ({}, "", "", b"{}"),
        ({"args": ["_"]}, "", "", b'["_"]'),
        ({"args": {"_target_node": "b", "a": 1}}, "b", "", b'{"a":1}'),
        ({"args": {"_provider": "p"}, "node": "b"}, "b", "", b'{"_provider":"p"}'),
        ({"args": 1, "provider": "p"}, "", "p", b"1"),
        ({"target_node": "b"}, "b", "", b"{}"),
        ({"target_node": 5}, "", "", b"{}"),
        ({"target_node": "b", "args": {"_target_node": "c"}}, "c", "", b"{}"),
        ({"msg": {"a": 1}}, "", "", b'{"a":1}'),
        ({"msg": {"a": 1}, "args": 2}, "", "", b"2"),
        ({"msg": "no object"}, "", "", b"{}"),
    ],
)
def test_call_finds_its_target_and_its_arguments_in_each_place(fields, node, provider, arguments):
    header, body = Client().frame(CALL | fields)
    assert (header.node, header.provider, body) == (node, provider, arguments)


def test_arguments_without_a_target_keep_their_spelling():
    (frame,) = Client().packages.receive(b'{"method":"RPC","fun":"f","args":{ "a_b": 1 }}').frames
    assert split_frame(frame)[1] == b'{ "a_b": 1 }'


def test_go_api_needs_the_target_among_the_arguments():
    answer = Client(is_v1=False).answer(CALL | {"node": "b", "provider": "p", "args": {"a": 1}})
    assert "args._target_node is missing" in answer["error"]["message"]


@pytest.mark.parametrize(
    ("package", "method", "codes"),
    [
        (CALL | {"timeout_ms": 0}, "RPC_RESULT", ["invalid_request"]),
        (CALL | {"args": {"_provider": 5}}, "RPC_RESULT", ["invalid_request"]),
        (CALL | {"fun": "f" * 70_000}, "RPC_RESULT", ["too_large"]),
        (CALL | {"fun": 5}, "ERROR", ["invalid_request"]),
        (CALL | {"id": [1]}, "ERROR", ["invalid_request"]),
        (CALL | {"invokeid": 1 << 64}, "ERROR", ["invalid_request"]),
        (PUT | {"args": {}}, "PUT_IN_GROUP_RESPONSE", ["invalid_request"]),
        (PUT | {"invokeid": 1 << 64}, "ERROR", ["invalid_request"]),
        ({"method": "JOIN_RAFT_LEARNER"}, "ERROR", []),
        (STATUS | {"args": {"group": 5}}, "ELECTION_STATUS_RESULT", []),
        (STATUS | {"invokeid": 1 << 64}, "ERROR", []),
        (CONNECT | {"args": {}}, "CONNECT_TO_NODE_RESPONSE", []),
        (CONNECT | {"invokeid": 1 << 64}, "ERROR", []),
    ],
)
def test_refused_package_is_answered_once_and_counted_if_it_is_a_call(package, method, codes):
    client = Client()
    assert client.answer(package)["method"] == method
    assert client.refused_calls == codes
    assert client.get(headers.Result(1)) == []


def test_refusal_of_a_package_leaves_the_request_before_it_open():
    client = Client()
    client.frame(CALL)
    client.answer(CALL | {"timeout_ms": 0})
    assert client.get(headers.Result(1))[0]["invokeid"] == 7


def test_cancel_ends_only_the_first_call_with_its_invokeid():
    client = Client()
    client.send(batch(PUT, CALL | {"invokeid": 8}, CALL, CALL))
    assert client.frame({"method": "CANCEL", "invokeid": 7}) == (headers.Cancel(3), b"")


def test_result_without_a_value_is_null():
    client = Client()
    client.get(headers.Call(7, "f"))
    assert client.frame({"method": "RETURN_RESULT", "invokeid": 7}) == (headers.Result(7, JSON), b"null")


def test_provider_is_not_told_of_the_cancellation_of_a_call_that_it_has_answered():
    client = Client()
    client.get(headers.Call(7, "f"))
    client.frame({"method": "RETURN_RESULT", "invokeid": 7, "ok": False, "error": "no object"})
    assert client.get(headers.Cancel(7)) == []


def test_provider_learns_the_caller_and_gets_no_empty_args():
    (package,) = Client().get(headers.Call(7, "f", JSON, 50, source="ann", source_node="n2"))
    caller = {"source": "ann", "source_node": "n2", "timeout_ms": 50}
    assert package == {"method": "RPC_CALL_FROM_REMOTE", "fun": "f", "invokeid": 7} | caller


def test_caller_gets_the_data_of_a_refusal_as_json_even_if_it_reads_msgpack():
    client = Client()
    client.send(registration(msgpack=True))
    client.frame(CALL)
    (package,) = client.get(headers.Result(1, MSGPACK, Fault("invalid_request")), b"\x05")
    assert package["error"]["data"] == 5


# --- methods of the Go API


def test_result_of_a_write_to_a_group_comes_as_its_response():
    client = Client()
    client.frame(PUT)
    assert client.get(headers.Result(1, JSON), b"1") == [{"method": "PUT_IN_GROUP_RESPONSE", "invokeid": 7, "result": 1}]


@pytest.mark.parametrize(
    ("package", "method"), [(CALL, "RPC_RESULT"), (STATUS, "ELECTION_STATUS_RESULT"), (CONNECT, "CONNECT_TO_NODE_RESPONSE")]
)
def test_error_of_the_gateway_comes_in_the_package_that_the_program_waits_for(package, method):
    client = Client()
    client.frame(package)
    (answer,) = client.get(headers.Error(1, "overloaded", "try later"))
    assert (answer["method"], answer["invokeid"], answer["result"]["error"]) == (method, 7, "try later")


def test_error_of_the_gateway_has_the_id_of_its_request():
    client = Client()
    client.frame(PUBLISH | {"id": 4})
    assert client.get(headers.Error(1, "overloaded", "try later"))[0]["id"] == 4


@pytest.mark.parametrize(("method", "named"), [("PUBLISH", {"refused": "PUBLISH"}), ("", {})])
def test_error_without_a_request_names_the_method_of_its_frame(method, named):
    (package,) = Client().get(headers.Error(0, "draining", "bye", method=method))
    assert package == {"method": "ERROR", "error": "bye", "code": "draining", "detail": {}} | named


@pytest.mark.parametrize(
    ("method", "args", "operation"),
    [
        ("JOIN_ELECTION", {"group": "g"}, "elections.join"),
        ("LEAVE_RAFT_LEARNER", {"group": "g"}, "raft.leave"),
        ("START_FRP_LISTENER_WITH_REGISTRATION", {"code": "db"}, "tunnels.start"),
        ("UNREGISTER_NGINX_FRP", {"mapped_path": "/a", "remote_node": "b", "remote_url": "http://b"}, "mappings.stop"),
        ("UPLOAD_FILE", {"remote_node": "b", "local_path": "a", "remote_path": "a"}, "transfers.start"),
    ],
)
def test_method_of_the_go_api_becomes_a_request(method, args, operation):
    header, _ = Client().frame({"method": method, "args": args})
    assert header.operation == operation


def test_exchanged_node_and_address_of_a_tunnel_give_a_warning():
    args = {"code": "db", "local_addr": "127.0.0.1:1", "remote_node": "127.0.0.1:2", "remote_addr": "b"}
    taken = Client().packages.receive(json.dumps({"method": "REGISTER_FRP", "args": args}).encode())
    assert "exchanged" in taken.warning


def test_reply_to_a_tunnel_has_no_empty_warning():
    client = Client()
    client.frame({"method": "START_FRP_LISTENER_WITH_REGISTRATION", "id": 4, "args": {"code": "db"}})
    assert client.get(headers.Reply(1, JSON), b'{"name":"db","warning":""}')[0]["result"] == {"name": "db"}


def test_reply_to_the_status_of_an_election_has_the_form_of_the_go_api():
    client = Client()
    client.frame(STATUS)
    replies = client.get(headers.Reply(1, JSON), b'{"candidates":[],"of":0}')
    assert replies == [{"method": "ELECTION_STATUS_RESULT", "invokeid": 7, "result": {}}]


def test_reply_to_a_connection_has_the_form_of_the_go_api():
    client = Client()
    client.frame(CONNECT)
    (package,) = client.get(headers.Reply(1, JSON), b'{"channel":"c","peer":"b","state":"up"}')
    assert (package["method"], package["invokeid"], package["result"]["target_node"]) == ("CONNECT_TO_NODE_RESPONSE", 7, "b")


def test_reply_to_an_upload_has_the_form_of_the_go_api():
    client = Client()
    client.frame({"method": "UPLOAD_FILE", "id": 4, "args": {"remote_node": "b", "local_path": "a", "remote_path": "a"}})
    line = TransferLine("t1", "upload", "b", "a", "a", "queued", 0, 0, 0, 0, 0, 0, 0.0, 0.0, "", "", "")
    (package,) = client.get(headers.Reply(1, JSON), msgspec.json.encode(line))
    assert package["result"]["status"] == "upload dispatched"


def test_request_is_answered_once_even_without_an_id_or_a_body():
    client = Client()
    client.frame({"method": "REQUEST", "operation": "node.info"})
    assert client.get(headers.Reply(1, JSON)) == [{"method": "REPLY", "result": None}]
    assert client.get(headers.Reply(1, JSON)) == []
    assert client.get(headers.Ack(1)) == []


@pytest.mark.parametrize(("speaks_flows", "flow"), [(True, 0), (False, 7)])
def test_gateway_runs_the_flow_unless_the_client_can_and_names_one(speaks_flows, flow):
    header, _ = Client(speaks_flows=speaks_flows).frame({"method": "SEND", "flow": flow, "args": {"target_client": "bob"}})
    assert header.operation == "messages.send"


# --- notices


@pytest.mark.parametrize(
    ("header", "packages"),
    [
        (
            headers.Hold("ann", "n2", 3_000, True, "c"),
            [{"method": "HOLD", "source": "ann", "source_node": "n2", "hold_ms": 3_000, "is_for_path": True}],
        ),
        (headers.Reconnect(5, "drain", True), [{"method": "RECONNECT", "after_ms": 5, "reason": "drain", "stay": True}]),
        (headers.Receipt("c", "n1", 7, 1), []),
        (headers.Pong(), []),
    ],
)
def test_notice_becomes_its_package_if_it_has_one(header, packages):
    assert Client().get(header) == packages


def test_news_of_a_log_stay_msgpack_for_a_client_that_reads_it():
    client = Client()
    client.send(registration(msgpack=True))
    (package,) = client.get(headers.Followed("log", "t"), msgspec.msgpack.encode(1))
    assert package["args"] == {"msgpack": "AQ=="}
