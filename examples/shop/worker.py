"""The shop's worker: `python worker.py`. Start several, and they share the calls."""

import asyncio
from collections.abc import AsyncIterator

import numpy as np
from models import Order, Price

import majula

CENTS = {"bolt": 50, "nut": 25}
SOLD = {"bolt": np.array([10, 12, 14, 16]), "nut": np.array([9, 7, 5, 3])}  # by week


def check_known(*items: str) -> None:
    if unknown := sorted(set(items) - CENTS.keys()):
        raise majula.CallRefused("not in the catalogue", data=unknown)


def quote(order: Order) -> Price:
    """The price of an order."""
    check_known(*(line.item for line in order.lines))
    return Price(cents=sum(CENTS[line.item] * line.count for line in order.lines))


def forecast(item: str, weeks: int) -> np.ndarray:
    """The sales of the next weeks, by a straight line through the last ones."""
    check_known(item)
    past = len(SOLD[item])
    trend = np.polynomial.Polynomial.fit(np.arange(past), SOLD[item], deg=1)
    return trend(np.arange(past, past + weeks)).round().clip(0).astype(int)


async def advise(item: str) -> AsyncIterator[str]:
    """Advice, word by word, as a language model gives it."""
    for word in f"Every {item} needs a washer.".split():
        await asyncio.sleep(0.02)
        yield f"{word} "


async def main() -> None:
    async with majula.connect() as client:
        for function in (quote, forecast, advise):
            client.rpc(function)
        await client.run_until_stopped()


if __name__ == "__main__":
    majula.run(main())
