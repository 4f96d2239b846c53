"""The jobs of the guide to web services, in a project that Django has made."""

from __future__ import annotations

import asyncio
import sys
from pathlib import Path

import pytest

from majula.testing import Node
from tests.documents.walking import django_project, environment_of, said_by
from tests.waiting import TIMEOUT_S

SETTINGS = """
INSTALLED_APPS += ["shop"]
DATABASES["default"]["ENGINE"] = "restarting"
MAILERS = {"default": {"BACKEND": "django.core.mail.backends.dummy.EmailBackend"}}
ALLOWED_HOSTS = ["testserver"]
"""
URLS = 'from django.urls import path\nfrom shop.views import place_order\nurlpatterns = [path("orders", place_order)]\n'

# SQLite with the habit of a server: a connection is broken for good after a restart, which is a change of the file `starts`.
BACKEND = """
from pathlib import Path
from django.db.backends.sqlite3 import base

class DatabaseWrapper(base.DatabaseWrapper):
    def get_new_connection(self, parameters):
        self.start = Path("starts").read_text()
        return super().get_new_connection(parameters)

    def is_usable(self):
        return self.start == Path("starts").read_text()

    def create_cursor(self, name=None):
        if not self.is_usable():
            raise self.Database.OperationalError("the connection is closed")
        return super().create_cursor(name)
"""

# More restarts than the worker has children, so that one of them has a job before a restart and one after it.
ORDERS = """
import time
from pathlib import Path
from django.db import connection
from django.test import Client
from shop.jobs import client
from shop.models import Order

for start in range(5):
    connection.close()
    Path("starts").write_text(str(start))
    Client().post("/orders", {"email": "ann@example.com"})
    while client.store("jobs").peek():
        time.sleep(0.05)
print("confirmed:", Order.objects.filter(is_confirmed=True).count())
"""

MORE_TESTS = """
from django.test import TestCase
from majula.testing import SyncNode
from shop import tests
from shop.jobs import client

class Again(tests.OrderTests):
    pass

class NodeOfTheClass(TestCase):
    @classmethod
    def setUpClass(cls):
        super().setUpClass()
        cls.enterClassContext(SyncNode(node_id="shared", extra="processes: single")).redirect(client)

    def test_one(self):
        assert client.node_id == "shared"

    test_another = test_one
"""

PYTESTS = """
import pytest

@pytest.mark.parametrize("number", [1, 2])
def test_each_has_its_own_queue(jobs, number):
    assert jobs.append("order.confirm", number) == 1
"""


def environment(project: Path, address: str = "") -> dict[str, str]:
    return environment_of(project, MAJULA_ADDRESS=address or f"unix:{project}/no-node.sock")


async def manage(project: Path, *arguments: str, address: str = "") -> str:
    async with asyncio.timeout(TIMEOUT_S):
        code, said = await said_by(project, environment(project, address), "manage.py", *arguments)
    assert code == 0, said
    return said


@pytest.fixture
async def project(tmp_path: Path) -> Path:
    await said_by(tmp_path, environment(tmp_path), "-m", "django", "startproject", "mysite", ".")
    files = {block.file_name: block.text for block in django_project()} | {
        "mysite/settings.py": (tmp_path / "mysite/settings.py").read_text() + SETTINGS,
        "mysite/urls.py": URLS,
        "shop/__init__.py": "",
        "restarting/base.py": BACKEND,
        "starts": "",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    return tmp_path


async def test_the_worker_fails_no_job_after_restarts_of_its_database(project: Path) -> None:
    await manage(project, "migrate", "--run-syncdb")
    async with Node(extra="processes: single") as node:
        worker = await asyncio.create_subprocess_exec(
            sys.executable, "manage.py", "worker", cwd=project, env=environment(project, node.address()), stderr=-1
        )
        try:
            said = await manage(project, "shell", "-c", ORDERS, address=node.address())
        finally:
            worker.terminate()
            _, logged = await asyncio.wait_for(worker.communicate(), TIMEOUT_S)
    assert (said.splitlines()[-1], logged.decode(), worker.returncode) == ("confirmed: 5", "", 0)


async def test_tests_and_classes_of_django_have_nodes_of_their_own(project: Path) -> None:
    (project / "shop/test_more.py").write_text(MORE_TESTS)
    assert "Ran 4 tests" in await manage(project, "test")


async def test_the_fixture_gives_each_test_its_own_queue(project: Path) -> None:
    (project / "set_up.py").write_text("import django\ndjango.setup()\n")  # as pytest-django does
    (project / "test_queues.py").write_text(PYTESTS)
    variables = environment(project) | {"DJANGO_SETTINGS_MODULE": "mysite.settings", "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
    code, said = await said_by(project, variables, "-m", "pytest", "-p", "set_up", "-p", "majula.testing.plugin", "-q")
    assert (code, "2 passed" in said) == (0, True), said
