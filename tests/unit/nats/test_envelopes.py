"""Payloads, headers and errors on their way through NATS."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from majula import errors
from majula.api.sdk.payloads import decode_payload
from majula.nats import envelopes, subjects
from majula.wire.headers import JSON, RAW
from majula.wire.values import encode_value

SCALARS = st.none() | st.booleans() | st.integers(-(2**63), 2**64 - 1) | st.floats() | st.text() | st.binary()
VALUES = st.recursive(
    SCALARS, lambda inner: st.lists(inner) | st.dictionaries(st.text() | st.integers(0, 9), inner), max_leaves=5
)


@given(VALUES | st.just({"base64": "AAAA"}))
def test_every_value_arrives_as_it_was_sent(value):
    data, headers = envelopes.pack(*encode_value(value), None)
    arrived = envelopes.unpack(data, headers)
    assert (repr(decode_payload(arrived.encoding, arrived.data)), headers) == (repr(value), {})


def test_bytes_of_a_json_client_cross_as_bytes():
    assert envelopes.pack(JSON, b'{"base64":"/w=="}', None) == (b"\xff", {"Content-Type": "application/octet-stream"})


def test_content_type_of_bytes_crosses_unless_it_would_make_them_a_value():
    data, headers = envelopes.pack(RAW, b"1", {"content-type": "image/png"})
    assert (envelopes.unpack(data, headers).encoding, headers) == (RAW, {"Content-Type": "image/png"})
    assert envelopes.unpack(*envelopes.pack(RAW, b"1", {"Content-Type": "application/json"})).encoding == RAW


def test_program_cannot_set_the_headers_of_the_bridge_in_any_case():
    given = {"majula-site": "x", "MAJULA-SEQ": "x.9", "Majula-Error": "x", "trace": "1"}
    assert envelopes.pack(JSON, b"1", given)[1] == {"Content-Type": "application/json", "trace": "1"}


@pytest.mark.parametrize("headers", [{"a": "1\n"}, {"a": "1\r2"}, {"a b": "1"}, {"a:": "1"}, {"": "1"}, {"é": "1"}])
def test_header_that_nats_would_change_is_refused(headers):
    with pytest.raises(errors.InvalidRequest):
        envelopes.pack(RAW, b"", headers)


@pytest.mark.parametrize("timeout", ["", "0", "-1", "1.5", "nan", "9" * 5_000])
def test_invalid_timeout_is_refused(timeout):
    with pytest.raises(errors.InvalidRequest, match="Majula-Timeout-Ms"):
        envelopes.unpack_request(b"", {"Majula-Timeout-Ms": timeout})


@pytest.mark.parametrize("code", errors.BY_CODE)
def test_every_error_crosses_with_its_code(code):
    with pytest.raises(errors.MajulaError) as raised:
        envelopes.unpack_reply("s", *envelopes.pack_error(errors.from_code(code, "why")))
    assert (raised.value.code, raised.value.message) == (code, "why")


def test_the_data_of_a_refusal_crosses():
    with pytest.raises(errors.InvalidRequest) as raised:
        envelopes.unpack_reply("s", *envelopes.pack_error(errors.InvalidRequest("why", data={"left": 1})))
    assert raised.value.data == {"left": 1}


@pytest.mark.parametrize("headers", [{"Majula-Error": "new"}, {"Nats-Service-Error": "no"}, {"Content-Type": "application/json"}])
def test_reply_that_reports_a_failure_or_is_malformed_is_no_result(headers):
    with pytest.raises(errors.RemoteError):
        envelopes.unpack_reply("s", b"\xff", headers)


@pytest.mark.parametrize("reply", ["", "$JS.API.STREAM.DELETE.jobs", "store.jobs.x", "call.b.open", "a.*"])
def test_no_reply_goes_to_a_reserved_or_invalid_subject(reply):
    with pytest.raises(errors.CallerError):
        subjects.check_reply(reply)
