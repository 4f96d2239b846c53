"""The rules that `headers` has for names, faults and secrets."""

from math import nan

import pytest

from majula.errors import InvalidRequest
from majula.wire.frames import encode_header
from majula.wire.headers import FAULT_CHARACTERS, Fault, Hello, Result, Welcome, check_name


@pytest.mark.parametrize("name", ["a", "a" * 128, "é" * 64, "with space", "no\N{NO-BREAK SPACE}break"])
def test_name_of_1_to_128_bytes_is_valid(name):
    assert check_name(name) == name


@pytest.mark.parametrize("name", ["", "a" * 129, "é" * 64 + "a"])
def test_name_of_another_size_is_refused(name):
    with pytest.raises(InvalidRequest, match="the node's name has 1 to 128 bytes"):
        check_name(name, what="node")


def test_permission_to_be_empty_lifts_no_other_rule():
    assert check_name("", may_be_empty=True) == ""
    with pytest.raises(InvalidRequest):
        check_name("a" * 129, may_be_empty=True)


@pytest.mark.parametrize("code", [0x00, 0x1F, 0x7F, 0x9F, 0x2028, 0x2029])
def test_name_with_a_control_character_is_refused(code):
    with pytest.raises(InvalidRequest, match="must not have control characters"):
        check_name(f"a{chr(code)}")


def test_name_with_a_lone_surrogate_is_refused():
    with pytest.raises(InvalidRequest, match="not UTF-8"):
        check_name("\ud800")


def test_name_that_is_no_text_is_refused():
    with pytest.raises(InvalidRequest, match="is a text"):
        check_name(b"a")


def test_longest_fault_fits_into_a_header_once_it_is_cut():
    text = "\N{GRINNING FACE}" * 20_000
    fault = Fault(text, text, text).cut()
    assert (len(fault.code), len(fault.message), len(fault.type)) == (256, FAULT_CHARACTERS, 256)
    assert encode_header(Result(1, fault=fault))


@pytest.mark.parametrize(("given_s", "kept_s"), [(2.5, 2.5), (3_600.0, 3_600.0), (3_601.0, 0.0), (-1.0, 0.0), (nan, 0.0)])
def test_cut_fault_keeps_only_a_time_to_retry_within_an_hour(given_s, kept_s):
    assert Fault("overloaded", retry_after_s=given_s).cut().retry_after_s == kept_s


@pytest.mark.parametrize("header", [Hello(1, "ann", "hidden", "hidden"), Welcome(1, "n1", "ann", "hidden", "gateway")])
def test_header_of_the_handshake_is_shown_without_its_secrets(header):
    assert "ann" in repr(header)
    assert "hidden" not in repr(header)
