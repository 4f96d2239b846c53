"""Subclasses of the built-in scalars are sent as their values, whether or not the program has loaded Pydantic."""

import enum
import sys
from typing import Any

import pydantic
import pytest

from majula.api.sdk.payloads import decode_payload, encoder
from majula.errors import InvalidRequest
from majula.wire.frames import encode_header
from majula.wire.headers import Publish, check_name


def subclass_of(base):
    lie = {name: lambda _: "other" for name in ("__str__", "__repr__", "__int__", "__float__", "__bytes__")}
    return type("Own", (base,), lie)


class Colour(str, enum.Enum):  # noqa: UP042  # its format differs from its value
    RED = "red"


@pytest.fixture(params=["msgpack", "json"])
def encode(request):
    return encoder(request.param)


@pytest.fixture(params=[True, False], ids=["with Pydantic", "without"])
def any_program(request, monkeypatch):
    if not request.param:
        for name in ("pydantic_core", "pydantic.dataclasses"):
            monkeypatch.delitem(sys.modules, name, raising=False)


@pytest.mark.usefixtures("any_program")
@pytest.mark.parametrize("value", ["<p>ä</p>", 7, 1.5, b"a\x00"])
def test_subclass_is_sent_as_its_base_also_within_a_value_and_as_a_key(encode, value):
    own = subclass_of(type(value))(value)
    assert encode([own, {own: own}, None]) == encode([value, {value: value}, None])
    assert isinstance(value, bytes) or encode(own) == encode(value)


def test_subclass_within_a_model_is_sent_as_its_characters(encode):
    class Mail(pydantic.BaseModel):
        body: str
        more: Any

    own = subclass_of(str)("a")
    assert decode_payload(*encode(Mail(body=own, more=[own]))) == {"body": "a", "more": ["a"]}


@pytest.mark.usefixtures("any_program")
def test_nan_of_a_subclass_is_no_json():
    with pytest.raises(InvalidRequest, match="no NaN"):
        encoder("json")([subclass_of(float)("nan")])


def test_subclass_in_a_header_is_sent_as_its_characters():
    own = subclass_of(str)
    assert encode_header(Publish(own("a"), headers={own("b"): own("c")})) == encode_header(Publish("a", headers={"b": "c"}))


def test_checked_name_is_formatted_as_its_characters():
    assert f"{check_name(subclass_of(str)('a'))}" == "a"


def test_enum_is_sent_as_its_value_and_stays_an_enum_as_a_name(encode):
    assert encode({Colour.RED: Colour.RED}) == encode({"red": "red"})
    assert check_name(Colour.RED) is Colour.RED
