"""No actor and no operation is silently absent: the table of roles and the list of packages agree with the tree."""

import inspect
import re

from majula import roles
from majula.actorsystem.actor import MajulaActor
from majula.config import Gateway, NodeConfig, role_settings
from majula.config.derive import roles_of
from majula.operations import PACKAGES, all_operations
from majula.runner.plan import SUPERVISOR
from tests.named import REPOSITORY

# The table keeps the name by which running nodes start an actor, also if its class has moved.
MOVED = {"majula.actors.router.RouterActor": "majula.actors.router.actor.RouterActor"}
ACTORS = [MOVED.get(kind.actor, kind.actor) for kind in roles.KINDS.values()]


def test_actors_of_the_tree_are_those_of_the_table():
    in_tree = {
        ".".join(("majula", *file.relative_to(REPOSITORY).with_suffix("").parts, name))
        for file in (REPOSITORY / "actors").rglob("*.py")
        for name in re.findall(r"^class (\w+)\(\w+Actor\)", file.read_text("utf-8"), re.MULTILINE)
    }
    assert in_tree == {SUPERVISOR, *ACTORS}


def test_functions_that_yield_instances_are_those_of_the_table():
    yielding = {name for name, _ in inspect.getmembers(role_settings, inspect.isgeneratorfunction) if not name.startswith("_")}
    assert yielding == {kind.settings for kind in roles.KINDS.values()} - {""}


def test_optional_roles_have_settings_and_a_supervisor_that_can_start_them_later():
    optional = {name: kind for name, kind in roles.KINDS.items() if kind.is_optional}
    assert [name for name, kind in optional.items() if not kind.settings or kind.supervisor == roles.ROOT_SUPERVISOR] == []


def test_role_that_the_smallest_node_lacks_is_optional():
    """Else a change of the configuration would not start it."""
    present = [kind for kind, _ in roles_of(NodeConfig(majula_servers=(Gateway(port=1),)), role_settings.NodeStart())]
    assert [name for name, kind in roles.KINDS.items() if kind not in present and not kind.is_optional] == []


def test_no_actor_has_a_misspelled_hook():
    files = [REPOSITORY.joinpath(*actor.split(".")[1:-1]).with_suffix(".py") for actor in ACTORS]
    hooks = {
        name for file in files for name in re.findall(r"^    (?:async )?def (on_\w+)", file.read_text("utf-8"), re.MULTILINE)
    }
    assert hooks - set(dir(MajulaActor)) == set()


def test_every_role_that_an_operation_names_is_in_the_table():
    assert {operation.role.partition("{")[0] for operation in all_operations()} - {""} <= roles.KINDS.keys()


def test_packages_with_operations_are_all_listed():
    in_tree = {file.parent.name for file in REPOSITORY.glob("majula/*/operations.py")} - {"messages"}
    assert in_tree == set(PACKAGES)
