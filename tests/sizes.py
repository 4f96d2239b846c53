"""The sizes of all tables that Majula's objects hold. It needs no list of them, so it covers a table from the day it is added.

A size has the name `module.Class.attribute`, `package.module.NAME` or `coroutine().variable`. It is the sum over all instances,
and includes the containers within the container. The name `module.Class` counts the instances.
"""

from __future__ import annotations

import asyncio
import gc
import os
import sys
import threading
from collections import Counter, deque
from collections.abc import Iterable, Iterator
from functools import cache, lru_cache
from types import AsyncGeneratorType, CoroutineType, FrameType, FunctionType, MemberDescriptorType, ModuleType, NoneType

_CONTAINERS = (dict, list, set, frozenset, deque, tuple)
_LEAVES = {str, bytes, int, float, bool, NoneType, FunctionType, MemberDescriptorType, property}
_POOLS = ("asyncio_", "ThreadPoolExecutor")
_CACHE = type(lru_cache(len))


def sizes_of(*roots: object) -> Counter[str]:
    """Of these objects, and of all that their attributes lead to."""
    return _walk(("", root) for root in roots)


def sizes_of_process() -> Counter[str]:
    """Of all modules and objects, also those that only a timer or a task holds. Call it on the event loop."""
    gc.collect()
    sizes = sizes_of_tables()
    sizes["tasks"] = len(asyncio.all_tasks())
    sizes["threads"] = sum(not thread.name.startswith(_POOLS) for thread in threading.enumerate())
    sizes["descriptors"] = len(os.listdir("/proc/self/fd"))
    return sizes


def sizes_of_tables() -> Counter[str]:
    """Those of `sizes_of_process`, without tasks, threads and descriptors. It needs no event loop."""
    modules = [module for name, module in list(sys.modules.items()) if _is_ours(name)]
    objects = [one for one in gc.get_objects() if type(one) in (CoroutineType, AsyncGeneratorType) or _is_our_class(type(one))]
    return _walk(("", root) for root in (*modules, *objects))


def grown[K: (str, tuple[str, str])](before: Counter[K], after: Counter[K], *, by: int) -> dict[K, tuple[int, int]]:
    """The sizes that have grown by so much or more, each with both values."""
    return {name: (before[name], size) for name, size in sorted(after.items()) if size - before[name] >= by}


def _walk(roots: Iterable[tuple[str, object]]) -> Counter[str]:
    sizes: Counter[str] = Counter()
    seen: dict[tuple[str, int], object] = {}  # holds the objects, so that no id is used twice
    waiting = list(roots)
    while waiting:
        name, one = waiting.pop()
        kind = type(one)
        if kind in _LEAVES:
            continue
        is_container = isinstance(one, _CONTAINERS)
        place = (name if is_container else "", id(one))  # a shared container counts under each of its names
        if place in seen:
            continue
        seen[place] = one
        if is_container:
            sizes[name] += len(one)
            waiting += [(name, item) for item in list(one.values() if isinstance(one, dict) else one)]
        elif kind is bytearray:
            sizes[name] += len(one)
        elif isinstance(one, type) and _is_our_class(one):
            waiting += _class_attributes(one)
        elif kind is _CACHE and _is_ours(one.__module__):
            sizes[name] += one.cache_info().currsize
        elif isinstance(one, asyncio.Queue):
            sizes[name] += one.qsize()
        elif kind is ModuleType and _is_ours(one.__name__):
            waiting += [(f"{one.__name__}.{key}", value) for key, value in list(vars(one).items()) if not key.startswith("__")]
        elif kind in (CoroutineType, AsyncGeneratorType):
            waiting += _variables(one.cr_frame if kind is CoroutineType else one.ag_frame)
        elif _is_our_class(kind):
            owner = f"{kind.__module__.rpartition('.')[2]}.{kind.__name__}"
            sizes[owner] += 1
            waiting += [(f"{owner}.{key}", value) for key, value in _attributes(one)]
    return sizes


def _variables(frame: FrameType | None) -> list[tuple[str, object]]:
    if frame is None or not _is_ours(frame.f_globals["__name__"]):
        return []
    return [(f"{frame.f_code.co_qualname}().{key}", value) for key, value in frame.f_locals.items()]


def _class_attributes(kind: type) -> list[tuple[str, object]]:
    found = [(key, value) for key, value in list(vars(kind).items()) if type(value) not in _LEAVES and "__" not in key]
    return [(f"{kind.__module__}.{kind.__name__}.{key}", value) for key, value in found]


def _attributes(one: object) -> Iterator[tuple[str, object]]:
    yield from list(getattr(one, "__dict__", {}).items())
    for slot in _slots(type(one)):
        yield slot, getattr(one, slot, None)


@cache
def _slots(kind: type) -> list[str]:
    """The fields of a struct are slots too."""
    return [key for base in kind.__mro__ for key, value in vars(base).items() if isinstance(value, MemberDescriptorType)]


@cache
def _is_our_class(kind: type) -> bool:
    return _is_ours(str(kind.__module__))


def _is_ours(module: str) -> bool:
    return module.partition(".")[0] == "majula"
