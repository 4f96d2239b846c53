"""What importing costs, and what it must not bring along."""

from __future__ import annotations

import asyncio
import json
import subprocess
import sys

import pytest

from tests.local_gateway import serve_http

pytestmark = pytest.mark.slow


def loaded_by(statement: str) -> set[str]:
    """The modules in a fresh interpreter after a statement."""
    code = f"import sys, json; {statement}; print(json.dumps(sorted(sys.modules)))"
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, check=True, text=True)
    return set(json.loads(done.stdout))


def test_the_package_alone_loads_nothing_but_itself() -> None:
    assert not loaded_by("import majula") & {"msgspec", "asyncio", "aiohttp", "thespian", "majula.errors"}


def test_the_client_brings_no_server_no_actors_and_no_http_library() -> None:
    loaded = loaded_by("import majula; majula.connect")
    assert not loaded & {"aiohttp", "thespian", "uvloop", "yaml", "cryptography", "psutil"}
    assert not {name for name in loaded if name.startswith(("majula.actors", "majula.actorsystem", "majula.runner"))}


def test_everything_public_is_reachable_from_the_package() -> None:
    loaded_by("import majula; assert all(hasattr(majula, name) for name in majula.__all__); assert 'connect' in dir(majula)")


FIRST_CONNECTION = """
import asyncio, sys, threading
import majula

class WaitsForTheLoop:
    def find_spec(self, name, path=None, target=None):
        if name == "aiohttp":
            assert turns.wait(10), "the event loop is blocked"

turns = threading.Event()
sys.meta_path.insert(0, WaitsForTheLoop())

async def main():
    asyncio.get_running_loop().call_later(0.01, turns.set)
    async with majula.connect(sys.argv[1], on_state=lambda state: print(state.name, "aiohttp" in sys.modules)):
        pass

asyncio.run(main())
"""


@pytest.mark.parametrize("scheme", ["ws", "http"])
async def test_the_http_library_is_imported_beside_the_loop_and_before_the_connection_begins(scheme: str) -> None:
    async with serve_http() as served:
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-c", FIRST_CONNECTION, f"{scheme}://127.0.0.1:{served.port}", stdout=asyncio.subprocess.PIPE
        )
        said, _ = await process.communicate()
    assert said.decode().splitlines() == ["connecting True", "connected True", "closed True"]


@pytest.mark.parametrize("statement", ["from majula.sync import connect", "import majula.sync", "from majula import sync"])
def test_the_blocking_client_is_a_module_that_is_loaded_at_first_use(statement: str) -> None:
    assert "majula.api.sync" in loaded_by(statement)
    assert "majula.api.sync" not in loaded_by("import majula")


def test_an_unknown_name_is_an_attribute_error() -> None:
    import majula  # noqa: PLC0415  # the other tests look at fresh interpreters

    with pytest.raises(AttributeError, match="nothing_of_the_kind"):
        _ = majula.nothing_of_the_kind
