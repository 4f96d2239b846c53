"""Free ports for tests that run side by side."""

import subprocess
import sys

from majula.testing import free_ports

# Its dice come up with the given ports first.
OTHER = """
import random, sys
from majula.testing import free_ports
given, choice = list(map(int, sys.argv[1:])), random.choice
random.choice = lambda ports: given.pop() if given else choice(ports)
print(*free_ports(3))
"""


def test_another_process_does_not_get_ports_that_are_not_bound_yet():
    own = list(map(str, free_ports(3)))
    other = subprocess.run([sys.executable, "-c", OTHER, *own], capture_output=True, text=True, check=True).stdout.split()
    assert len({*own, *other}) == 6


def test_no_port_is_one_that_browsers_refuse(monkeypatch):
    offered = []
    monkeypatch.setattr("random.choice", lambda ports: offered.append(min(ports)) or ports[-len(offered)])
    free_ports(1)
    assert offered[0] > 10_080
