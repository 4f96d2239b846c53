"""A service that keeps a stock and takes orders. `python stock.py` offers it at the node of this machine."""

import msgspec

import majula


class Order(msgspec.Struct):
    """An order of `number` pieces of `item`."""

    item: str
    number: int


class Receipt(msgspec.Struct):
    """The result of an order: `left` pieces remain in stock."""

    item: str
    number: int
    left: int


class Stock:
    """The pieces in stock, by item."""

    def __init__(self, pieces: dict[str, int]) -> None:
        self.pieces = pieces

    async def offer(self, client: majula.Client) -> None:
        """Offer the functions and return when they can be called."""
        self._client = client
        await client.register("stock.order", self.order)
        await client.register("stock.count", self.count, idempotent=True)

    async def order(self, order: Order) -> Receipt:
        """Take pieces out of the stock."""
        left = self.pieces.get(order.item, 0) - order.number
        if left < 0:
            raise ValueError(f"{order.number} of {order.item} are not in stock")
        self.pieces[order.item] = left
        receipt = Receipt(order.item, order.number, left)
        await self._client.publish("stock.ordered", receipt)
        return receipt

    async def count(self, item: str) -> int:
        """The number of pieces in stock."""
        return self.pieces.get(item, 0)


async def main() -> None:
    async with majula.connect(client_id="stock") as client:
        await Stock({"bolt": 100, "nut": 50}).offer(client)
        await client.run_until_stopped()  # at SIGTERM or Ctrl-C, it answers the orders that have come


if __name__ == "__main__":
    majula.run(main())
