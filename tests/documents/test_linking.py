"""What the guides to a mesh do by hand is true. tests/netns/test_machines.py types their commands for whole machines."""

from __future__ import annotations

from pathlib import Path

from tests.documents.walking import document, environment_of, put_commands, section, walk

MACHINES = ("vps", "home", "laptop")


async def test_two_nodes_link_by_a_token_and_then_get_an_authority(tmp_path: Path, here: Path, ports: dict[str, str]) -> None:
    blocks = [*document("docs/guides/mesh.md"), *document("docs/guides/identity.md")]
    by_hand = [block for block in blocks if block.terminal not in MACHINES]
    await walk(by_hand, here, environment_of(put_commands(tmp_path / "bin")), ports)


def test_the_other_guides_to_a_mesh_have_commands_only_for_the_machines() -> None:
    """Nothing would run a block of another terminal."""
    beside_the_readme = section("docs/guides/signaling.md", "List the nodes of a server")  # test_readme.py runs it
    for guide in ("machines", "links", "signaling", "systems"):
        blocks = [block for block in document(f"docs/guides/{guide}.md") if block not in beside_the_readme]
        terminals = {block.terminal for block in blocks if block.language == "console"}
        assert terminals <= set(MACHINES), guide
