"""The README's Python example, split over two nodes."""

import ast
import re
from pathlib import Path

import pytest

from majula.testing import Mesh
from tests.waiting import TIMEOUT_S

pytestmark = pytest.mark.compact


def options_of(method):
    """The keyword arguments that the README passes to this method of the client."""
    readme = (Path(__file__).parents[2] / "README.md").read_text()
    (written,) = re.findall(rf"client\.{method}\(.*\)", readme)
    return {keyword.arg: ast.literal_eval(keyword.value) for keyword in ast.parse(written, mode="eval").body.keywords}


async def test_first_call_and_first_message_arrive_from_another_node():
    async with Mesh(2) as mesh:
        here, there = await mesh.connect("n1"), await mesh.connect("n2")
        for number in range(10):
            await there.register(f"greet{number}", lambda name: f"hello, {name}", **options_of("register"))
            assert await here.call(f"greet{number}", {"name": "Ada"}) == "hello, Ada"
            readings = await there.subscribe(f"sensors{number}.>", **options_of("subscribe"))
            await here.publish(f"sensors{number}.roof", 21.5)
            assert (await readings.receive(timeout_s=TIMEOUT_S)).payload == 21.5
