"""Reads what `majula status` and `majula nodes` print for people, and decides whether that names a cause."""

from __future__ import annotations

import re
from dataclasses import dataclass

_GONE = ("unreachable", "silent", "down", "starting", "draining", "stopping")
_ISOLATED = "all other machines are unreachable"
_FROZEN = "supervisor:root does not answer"  # a node says so of itself while it wakes up
_WARNING = re.compile(r"  (?:problem: |warning: (?!.*nginx run as root)|raft_group:)")  # the long run needs root
_UNREACHABLE = re.compile(r"  mesh .* unreachable: ([\w ]+?) \(")


@dataclass(frozen=True)
class Complaint:
    """Something that is not green. health: the word of the command; `down`: the machine's own node does not answer it."""

    machine: str
    health: str
    reason: str = ""

    def __str__(self) -> str:
        return f"{self.machine} is {self.health}" + (f": {self.reason}" if self.reason else "")


@dataclass(frozen=True)
class Cause:
    """What a fault has hit. parts: words for the roles or services; none: these machines as a whole."""

    machines: tuple[str, ...] = ()
    parts: tuple[str, ...] = ()


@dataclass(frozen=True)
class Diagnosis:
    """What the two commands say at a machine. others: all other machines of the mesh."""

    machine: str
    others: frozenset[str]
    complaints: tuple[Complaint, ...]
    text: str = ""

    def naming(self, cause: Cause, *, before: str = "") -> str:
        """The words that lead an operator to the cause; empty: there are none. before: those of an earlier diagnosis."""
        for one in self.complaints:
            is_there = one.machine in cause.machines
            mentions_machine = any(_has_word(one.reason, name) for name in cause.machines)
            mentions_part = any(_has_word(one.reason, part) for part in cause.parts)
            is_gone = one.health in _GONE or (not cause.parts and _FROZEN in one.reason)
            if (is_there and is_gone) or (mentions_part and (is_there or mentions_machine)):
                return str(one)
        gone = {one.machine for one in self.complaints if one.health in _GONE}
        if before == _ISOLATED and gone:  # after a cut, the others return one by one
            return f"still unreachable: {' '.join(sorted(gone))}"
        return _ISOLATED if self.machine in cause.machines and gone >= self.others else ""


def read_status(machine: str, code: int, text: str) -> list[Complaint]:
    if code:
        return [Complaint(machine, "down", text.strip())] if re.search("no node .*runs|does not answer", text) else []
    state = re.match(r"node \w+: (\w+)", text)[1]
    found = [Complaint(machine, state, line.strip()) for line in text.splitlines() if _WARNING.match(line)]
    if state != "serving" and not found:
        found.append(Complaint(machine, state))
    return found + [Complaint(name, "unreachable") for names in _UNREACHABLE.findall(text) for name in names.split()]


def read_nodes(code: int, text: str) -> list[Complaint]:
    if code:
        return []
    table = text[re.search("^node  ", text, re.MULTILINE).start() :]  # it may first say that it waits for the node
    head, *lines = table.partition("\n\n")[0].splitlines()
    titles = list(re.finditer(r"\S+(?: \S+)*", head))
    ends = [title.start() for title in titles[1:]] + [None]
    rows = [{title[0]: line[title.start() : end].strip() for title, end in zip(titles, ends, strict=True)} for line in lines]
    return [Complaint(row["node"], row["health"], row["reason"]) for row in rows if row["health"] != "healthy"]


def _has_word(text: str, word: str) -> bool:
    return bool(re.search(rf"(?<![\w/]){re.escape(word)}(?!\w)", text))
