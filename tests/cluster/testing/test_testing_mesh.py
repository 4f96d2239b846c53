"""Several nodes for the tests of a program."""

from __future__ import annotations

import pytest

from majula.errors import InvalidRequest
from majula.testing import Mesh
from majula.testing.mesh import Shape


@pytest.mark.parametrize(
    ("shape", "links"),
    [
        ("line", {("n2", "n1"), ("n3", "n2")}),
        ("ring", {("n2", "n1"), ("n3", "n2"), ("n1", "n3")}),
        ("star", {("n2", "n1"), ("n3", "n1")}),
        ("full", {("n2", "n1"), ("n3", "n1"), ("n3", "n2")}),
    ],
)
def test_shape_says_who_is_linked(shape: Shape, links: set[tuple[str, str]]) -> None:
    assert set(Mesh(3, shape=shape).links) == links


@pytest.mark.parametrize("nodes", [1, ("a", "a")])
def test_mesh_needs_two_nodes_with_names_of_their_own(nodes: int | tuple[str, ...]) -> None:
    with pytest.raises(InvalidRequest):
        Mesh(nodes)


async def test_a_mesh_of_named_nodes_is_linked_and_its_temporary_folder_is_gone_after_it() -> None:
    async with Mesh(("left", "right")) as mesh:
        folder = mesh.nodes["left"].folder.parent
        assert folder.is_dir()
        left = await mesh.connect("left")
        assert {route.destination for route in await left.routes()} == {"right"}
    assert not folder.exists()
