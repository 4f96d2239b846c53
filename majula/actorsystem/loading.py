"""Import the classes of actors. On a small machine that takes many seconds, so a running supervisor leaves it to a thread."""

from __future__ import annotations

import asyncio
import importlib
import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import cache
from types import ModuleType
from typing import Final

from majula.actorsystem.activity import count_imports
from majula.actorsystem.actor import MajulaActor
from majula.actorsystem.process import describe
from majula.hangs import Activity, HangTimeout
from majula.system.scheduler import scheduling_of

# As long as the start of a role may take.
MAX_MODULE_S = 10.0
"""An import that loads no further module for this time hangs."""
_CHECK_S: Final = 0.5


def load_actor(path: str) -> type[MajulaActor]:
    """Import the actor class at a dotted path. Blocks.

    Raises:
        ImportError, AttributeError: there is no such class.
        TypeError: the class is not a MajulaActor.
    """
    module_name, _, class_name = path.rpartition(".")
    module = importlib.import_module(module_name)
    actor_class = getattr(module, class_name)
    if not (isinstance(actor_class, type) and issubclass(actor_class, MajulaActor)):
        raise TypeError(f"{path} is not a MajulaActor")
    return actor_class


class ActorLoader:
    """Imports one module at a time, for all supervisors of a process.

    None of them may fork meanwhile, because the child would inherit half a module and its lock. If an import hangs, they fork
    again. That harms only a child that needs the same module, and its own import would hang too.

    Attributes:
        uses_thread: set it to False if other roles share the process. They import on the loop, and of two threads that enter a
            cycle of modules, one gets half a module. Then `take` imports, and blocks.
    """

    def __init__(self) -> None:
        self.uses_thread = True
        self._watch: asyncio.Task[None] | None = None
        self._imports: dict[str, asyncio.Future[ModuleType]] = {}  # by module, until `take` has reported the result

    def prepare(self, path: str) -> bool:
        """Whether `take` and a fork may follow now. If not, await `idle`, and ask again."""
        if not self.uses_thread:
            return True
        if self._watch is not None and not self._watch.done():
            return False
        module_name = path.rpartition(".")[0]
        if module_name in self._imports or module_name in sys.modules:
            return True
        # The task begins in a later turn of the loop, and so after the forks that earlier calls have allowed.
        self._watch = asyncio.create_task(self._import_in_thread(module_name))
        return False

    async def idle(self) -> None:
        """Wait until the present import has ended, or counts as hung."""
        if self._watch is not None:
            await asyncio.shield(self._watch)

    def take(self, path: str) -> type[MajulaActor]:
        """The class that `prepare` has imported. It raises as `load_actor`. After a failure, `prepare` tries again."""
        module_name = path.rpartition(".")[0]
        importing = self._imports.get(module_name)
        if importing is not None:
            if not importing.done():
                raise ImportError(f"the import of {module_name} hangs")
            del self._imports[module_name]
            if (error := importing.exception()) is not None:
                raise ImportError(f"{module_name}: {describe(error)}") from error
        return load_actor(path)

    async def _import_in_thread(self, module_name: str) -> None:
        loop = asyncio.get_running_loop()
        executor = ThreadPoolExecutor(1, "import")
        try:
            thread_id = await loop.run_in_executor(executor, threading.get_native_id)
        except RuntimeError as error:  # The system allows no further thread.
            self._imports[module_name] = loop.create_future()
            self._imports[module_name].set_exception(error)
            return
        importing = loop.run_in_executor(executor, importlib.import_module, module_name)
        self._imports[module_name] = importing
        hang_timeout = HangTimeout(MAX_MODULE_S, _CHECK_S)
        while not (importing.done() or hang_timeout.is_spent):
            hang_timeout.miss(Activity(scheduling_of(thread_id), count_imports().count_of(os.getpid())))
            await asyncio.wait([importing], timeout=_CHECK_S)
        executor.shutdown(wait=importing.done())  # An idle thread ends at once, and is gone before the fork.


@cache
def loader_of(loop: asyncio.AbstractEventLoop) -> ActorLoader:
    """The loader of the process that runs this loop."""
    return ActorLoader()
