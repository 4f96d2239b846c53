"""The types that the web service and the worker share."""

from pydantic import BaseModel, Field


class Line(BaseModel):
    """`count` pieces of `item`."""

    item: str
    count: int = Field(gt=0)


class Order(BaseModel):
    """What a customer wants to buy."""

    lines: list[Line] = Field(min_length=1)


class Price(BaseModel):
    """What an order costs."""

    cents: int
