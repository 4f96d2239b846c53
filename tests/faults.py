"""`python -m tests.faults ACTOR [OPTIONS OF PYTEST]` runs the fault-injection tests of one actor.

They are the tests that docs/operations/faults.md names for it. Without ACTOR, the command lists the actors.
"""

from __future__ import annotations

import os
import re
import sys
from importlib.util import find_spec

from tests.faults_matrix import ALONE, MATRIX
from tests.named import REPOSITORY


def by_actor() -> dict[str, set[str]]:
    """The tests of each actor, by a name that needs no quotes in a shell. Rows such as `link by KCP` count for `link`."""
    found = {actor: {test} for actor, test in ALONE.items()}
    for row, cells in MATRIX.items():
        actor = re.split(", | by ", row)[0].lower().replace("'s", "").replace(" ", "_")
        found.setdefault(actor, set()).update(cell.test for cell in cells.values() if cell.test)
    return found


def main(arguments: list[str]) -> int:
    """Become pytest, or return an exit code."""
    tests = by_actor()
    if not arguments or arguments[0] not in tests:
        print("usage: python -m tests.faults ACTOR [OPTIONS OF PYTEST]\nactors:", *sorted(tests))
        return 2 if arguments else 0
    if sys.platform != "linux":
        print("These tests harm single processes of a node, so they need Linux.")
        return 2
    if find_spec("pytest") is None:
        print("These tests need the test tools: run `pip install -e '.[test]'` in the clone.")
        return 2
    actor, *options = arguments
    os.chdir(REPOSITORY)
    return os.execv(sys.executable, [sys.executable, "-m", "pytest", "-v", "-m", "not long", *options, *sorted(tests[actor])])


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
