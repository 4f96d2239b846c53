"""A model travels as Pydantic writes it in JSON, wherever it stands, and also beside values that JSON lacks."""

import json
import math
import re
from collections import OrderedDict, deque
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from decimal import Decimal
from fractions import Fraction
from ipaddress import IPv4Network
from pathlib import Path
from typing import Annotated, Any, NamedTuple

import attrs
import msgspec
import numpy as np
import pydantic
import pydantic_core
import pytest
from pydantic import BaseModel, ConfigDict, Field, PlainSerializer, SecretStr, WrapSerializer

from majula.api.sdk.payloads import decode_payload, encoder
from majula.errors import InvalidRequest

DAY = date(2026, 1, 2)
Masked = Annotated[str, PlainSerializer(lambda number: f"*{number[-1]}", when_used="json")]
Year = Annotated[date | None, WrapSerializer(lambda day, handler: handler(day)[:4], when_used="json-unless-none")]


def arrived(value: object, codec: str = "msgpack") -> Any:
    return decode_payload(*encoder(codec)(value))


class Card(BaseModel, frozen=True):
    number: Masked = "1234"


class GoldCard(Card):
    pin: Masked = "5678"


@pydantic.dataclasses.dataclass(frozen=True)
class CardRecord:
    number: Masked = "1234"
    pin: str = Field("5678", exclude=True)


class ByMethod(BaseModel, frozen=True):
    number: str = "1234"

    @pydantic.field_serializer("number", when_used="json")
    def mask(self, number) -> str:
        return f"*{number[-1]}"


class ByMode(BaseModel):
    day: date = DAY

    @pydantic.field_serializer("day", mode="wrap")
    def tell(self, day, handler, info):
        return [info.mode, info.mode_is_json(), info.field_name, handler(day)[:4]]


class Whole(BaseModel):
    @pydantic.model_serializer(when_used="json")
    def replace(self):
        return [Card()]


class Wrapped(BaseModel):
    day: date = DAY
    children: list[Wrapped] = []

    @pydantic.model_serializer(mode="wrap", when_used="json")
    def envelop(self, handler):
        fields = handler(self)
        return fields | {"year": fields["day"][:4]}


class Open(BaseModel, extra="allow", ser_json_timedelta="float"):
    wait: timedelta = timedelta(seconds=90)


class Computed(BaseModel):
    @pydantic.computed_field
    def card(self) -> Card:
        return Card()


class Base(BaseModel):
    model_config = ConfigDict(polymorphic_serialization=True)


class Derived(Base):
    number: Masked = "1234"


class Pair(NamedTuple):
    card: Card


@dataclass(frozen=True, slots=True)
class Box:
    item: Any


@attrs.frozen
class Crate:
    item: Any


class Parcel(msgspec.Struct, frozen=True, rename={"content": "item"}):
    content: Any


FIELDS = [
    *((kind, kind()) for kind in (Card, CardRecord, ByMethod, ByMode, Whole, Computed)),
    (Annotated[Decimal, PlainSerializer(float, when_used="json")], "1.5"),
    (Annotated[bytes, PlainSerializer(lambda raw: raw.hex(), when_used="json")], b"\xff"),
    (Annotated[SecretStr, PlainSerializer(lambda _: "hidden", when_used="json")], "hush"),
    (list[Year], [DAY, None]),
    (Wrapped, Wrapped(children=[Wrapped()])),
    (Open, Open(more=Card())),
    (Card, GoldCard()),
    (dict[str, Any] | Card, GoldCard()),
    (set[str] | list[Masked], ["1234"]),
    (Base, Derived()),
    (pydantic.SerializeAsAny[Card], GoldCard()),
    (pydantic.InstanceOf[Card], Card()),
    (pydantic.SkipValidation[Card], Card()),
    (list[Wrapped | Whole | Card | GoldCard | CardRecord], [GoldCard(), Card(), CardRecord(), Whole()]),
    (list[timedelta | set[int] | str | Card], [timedelta(seconds=90), {1}, "a", Card()]),
    (dict[Masked, Any], {"12": [Card(), Box(CardRecord())]}),
    *((kind, [Card()]) for kind in (list, set[Card], deque[Card], Sequence[Card], Iterable[Card], Pair)),
    (OrderedDict[str, Card], {"a": Card()}),
    (pydantic.RootModel[Masked], "12"),
    (tuple[re.Pattern, Fraction, complex, pydantic.ImportString], ("a", "1/2", 1j, "math.cos")),
    (tuple[Path, IPv4Network, pydantic.AnyUrl, pydantic.Base64Str], ("a", "127.0.0.0/8", "http://localhost", "YQ==")),
    (datetime, datetime(2026, 1, 2, 3, 4, 5, 6000, tzinfo=UTC)),
]


@pytest.mark.slow
@pytest.mark.filterwarnings("error")
@pytest.mark.parametrize(("kind", "value"), FIELDS)
def test_a_field_travels_in_its_json_form_also_beside_bytes(kind, value):
    alone = pydantic.create_model("Alone", field=kind)
    beside = pydantic.create_model("Beside", field=kind, raw=bytes)
    wanted = json.loads(alone(field=value).model_dump_json())
    assert arrived(alone(field=value)) == wanted
    assert arrived(beside(field=value, raw=b"\xff")) == wanted | {"raw": b"\xff"}
    assert arrived([alone(field=value) for _ in range(10)]) == [wanted] * 10
    assert arrived([beside(field=value, raw=b"\xff") for _ in range(10)]) == [wanted | {"raw": b"\xff"}] * 10


@pytest.mark.filterwarnings("ignore:`json_encoders` is deprecated")
def test_json_encoders_apply():
    class Dated(BaseModel, json_encoders={date: lambda day: day.year}):
        days: list[date]

    assert arrived(Dated(days=[DAY])) == {"days": [2026]}


@pytest.mark.parametrize("codec", ["msgpack", "json"])
@pytest.mark.parametrize("card", [Card(), CardRecord(), ByMethod()])
def test_serializers_run_within_other_values_and_leave_these_unchanged(card, codec):
    masked = {"number": "*4"}
    records = [{"item": card}, Box(card), Crate(card), Parcel(card)]
    assert arrived(card, codec) == masked
    assert arrived([(card,), {card}, deque([card])], codec) == [[masked]] * 3
    assert arrived(records, codec) == [{"item": masked}] * 4
    assert records == [{"item": card}, Box(card), Crate(card), Parcel(card)]


@pytest.mark.parametrize(
    ("kind", "value", "wanted"),
    [
        (bytes, b"\xff", b"\xff"),
        (bytes, b"text", b"text"),
        (SecretStr, SecretStr("hush"), "hush"),
        (pydantic.Secret[int], pydantic.Secret(7), 7),
        (np.ndarray, np.ones(1, "u1"), {"dtype": "|u1", "shape": [1], "data": b"\1"}),
        (float, math.inf, math.inf),
        (dict[int, int], {1: 2}, {1: 2}),
    ],
)
def test_values_that_json_lacks_pass_through_serializers(kind, value, wanted):
    class Typed(BaseModel, arbitrary_types_allowed=True):
        typed: kind

    class Enveloped(Typed):
        untyped: Any

        @pydantic.model_serializer(mode="wrap", when_used="json")
        def envelop(self, handler):
            return [handler(self), self.typed]

    assert arrived(Typed(typed=value)) == {"typed": wanted}
    assert arrived(Enveloped(typed=value, untyped=value)) == [{"typed": wanted, "untyped": wanted}, wanted]


def test_a_models_own_model_dump_still_decides_on_its_fields():
    class Discreet(GoldCard):
        def model_dump(self, **options):
            return super().model_dump(exclude={"pin"}, **options)

    assert arrived(Discreet()) == {"number": "*4"}
    assert arrived([Discreet()] * 10) == [{"number": "*4"}] * 10


def test_a_subclass_in_a_long_list_keeps_its_fields():
    assert arrived([Card()] * 10 + [GoldCard()])[-1] == {"number": "*4", "pin": "*8"}


def test_serializers_run_in_the_last_row_of_a_table():
    assert arrived([{"item": DAY}] * 10 + [{"item": CardRecord()}])[-1] == {"item": {"number": "*4"}}


def test_a_plain_dataclass_keeps_its_fields_and_the_serializers_of_its_base():
    @dataclass(frozen=True)
    class Named(CardRecord):
        name: str = "ann"

    assert arrived(Named(pin="1")) == {"number": "*4", "name": "ann"}


def test_a_failing_serializer_or_a_cycle_is_an_invalid_request():
    cycle = Open(more=[])
    cycle.more.append(cycle)
    for value in (Card(number=""), [CardRecord("")], cycle):
        with pytest.raises(InvalidRequest, match="cannot be sent"):
            arrived(value)


def test_serializers_run_for_the_models_of_a_generator_in_an_untyped_field():
    assert arrived(Open(more=(card for card in [Card()])))["more"] == [{"number": "*4"}]


@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")
@pytest.mark.parametrize("value", [SecretStr("hush"), b"text", np.ones(1)])
def test_a_value_that_json_lacks_also_travels_in_a_field_of_another_type(value):
    class Converted(BaseModel):
        field: Annotated[str, pydantic.AfterValidator(lambda _: value)]

    class WithSerializer(Converted, Card):
        pass

    assert arrived(Converted(field="")) == {"field": arrived(value)}
    assert arrived([Converted(field="")] * 10) == [{"field": arrived(value)}] * 10
    assert arrived(WithSerializer(field="")) == {"number": "*4", "field": arrived(value)}


@pytest.mark.filterwarnings("ignore:Pydantic serializer warnings")
def test_a_pydantic_that_ignores_changed_schemas_sends_no_model_that_needs_them(monkeypatch):
    class Scanned(Card):
        image: bytes = b""

    class Plain(ByMethod):
        pass

    by_finished_serializers = pydantic_core.SchemaSerializer({"type": "any"})
    monkeypatch.setattr(pydantic_core, "SchemaSerializer", lambda schema: by_finished_serializers)
    with pytest.raises(InvalidRequest, match="would skip the model's serializers"):
        arrived(Scanned())
    assert arrived(Plain()) == {"number": "*4"}
