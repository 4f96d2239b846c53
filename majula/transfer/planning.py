"""What a receiver has to do: it compares the sender's list with its disk, and changes nothing but earlier partial files.

Size and time tell whether the target has a file already. On a disk that refuses times, size and content do.
"""

from __future__ import annotations

import contextlib
import os
import stat
from collections import Counter
from collections.abc import Iterator
from typing import Final, Literal

from msgspec import Struct

from majula.errors import Conflict, InvalidRequest
from majula.system import NAME
from majula.system.folders import (
    HAS_LINKS,
    folded,
    name_problem,
    read_link,
    set_folder_time,
    status_of_open,
    stored_bytes,
)
from majula.transfer.attributes import exact_mode, has_time, is_copy, may_be_time_of_arrival, points_outward, refusal_of_time
from majula.transfer.exclusions import Exclusions
from majula.transfer.folders import (
    Tree,
    cause_of,
    check_not_database,
    check_not_own,
    is_plain,
    not_plain,
    stops_all,
    target_exists,
)
from majula.transfer.operations import NO_TIMES
from majula.transfer.partial import recover
from majula.transfer.protocol import BLOCK_BYTES, SKIP, VERSION, Change, Entry, Offer, Options, Progress, Request
from majula.transfer.settings import MAX_LEVELS, Names, Place, checked, shown

LEAST_BYTES: Final = 4_096
"""What a file, folder or link takes on a disk."""

_BATCH_BYTES: Final = 4 << 20
_BATCH_FOLDERS: Final = 32


class Step(Struct, gc=False):
    """One entry at the target."""

    entry: Entry
    names: Names
    """The entry's path from the root."""
    found: os.stat_result | None
    """What the target has under this name."""
    offset: int = 0
    """Bytes that need not be sent. `SKIP`: it is there, apart from mode and time."""
    is_same: bool = False
    """The content is there, but cannot get its mode in place."""
    is_compared: bool = False
    """Only the content can tell whether the file is there. So its bytes are sent, and compared instead of written."""


class Plan:
    """The steps of one attempt. A folder comes before all that is in it."""

    def __init__(self, tree: Tree, place: Place, top: Names, offer: Offer, *, request: Request, progress: Progress) -> None:
        self.tree = tree
        self.place = place
        self.top = top
        self.offer = offer
        self.request = request
        self.progress = progress
        self.options = request.options or Options()
        self.is_exact = self.options.perms and offer.version >= VERSION
        """Modes are copied exactly."""
        self.folders: list[Step] = []
        self.files: list[Step] = []
        self.links: list[Step] = []
        self._omitted: set[Names] = set()  # folders
        self._missing: set[Names] = set()  # folders
        self._twins: set[Names] = set()
        self._spellings: dict[Names, set[bytes]] = {}
        self._folders_with_times: set[Names] = set()
        self._has_named_times = False
        # Whose flag counts is decided here: the other node cannot allow itself outward links.
        self._allows_outward = place.outward_links
        if request.action == "send":
            self._allows_outward = self.options.outward_links and (place.is_trusted or place.outward_links)

    def add(self, entries: list[Entry]) -> None:
        """Plan the steps for these entries. Raises MajulaError and OSError if the whole transfer is refused."""
        paths = [self.top + entry.names for entry in entries]
        # Some file systems take two names for one: by case, by Unicode form, or by dots and spaces at the end.
        keys = [(names[:-1], folded(names[-1]).rstrip(b". ")) for names in paths]
        counts = Counter(keys)
        self._twins = {names for names, key in zip(paths, keys, strict=True) if counts[key] > 1}
        patterns = self.options.exclude if self.offer.version < VERSION else ()  # a newer sender has applied them
        has_namesake = any(entry.path == self.offer.name for entry in entries)
        exclusions = Exclusions(patterns, self.offer.name, has_namesake=has_namesake)
        for entry, names in zip(entries, paths, strict=True):
            step = Step(entry, names, None)
            checked(names[-1:])
            if self.is_in_omitted_folder(step):
                continue
            if entry.path and exclusions.excludes(entry.names, is_folder=entry.kind == "folder"):
                self._omitted.add(names)
                continue
            check_not_own(self.place, names, None)
            if not self._look(step):
                continue
            check_not_own(self.place, names, step.found)
            if entry.kind == "folder":
                self._add_folder(step)
            elif entry.kind == "link":
                self._add_link(step)
            else:
                self._add_file(step)

    def leave_out(self, step: Step, reason: str) -> None:
        """Name it as an error, and go on without it and all that is in it."""
        self.progress.leave_out(self.offer.path_of(step.entry), reason)
        if step.entry.kind == "folder":
            self._omitted.add(step.names)

    def give_up(self, step: Step, error: OSError | Conflict | InvalidRequest) -> None:
        """Leave it out after an error. Raises the error if it concerns the whole transfer."""
        if not step.entry.path or stops_all(error):
            raise error
        self.leave_out(step, f"it cannot be written: {cause_of(error)}")

    @contextlib.contextmanager
    def trying(self, step: Step) -> Iterator[None]:
        """Call `give_up` if the block fails. It must not use the pipe."""
        try:
            yield
        except (OSError, Conflict, InvalidRequest) as error:
            self.give_up(step, error)

    @contextlib.contextmanager
    def setting_time(self, step: Step) -> Iterator[None]:
        """Go on if the disk refuses the time that the block sets."""
        try:
            yield
        except (OSError, OverflowError) as error:
            if not (cause := refusal_of_time(error)):
                raise
            self._name_lost_times(step, cause)

    def is_in_omitted_folder(self, step: Step) -> bool:
        """Whether a step lies in an omitted folder. Ask for folders before their contents: the answer is passed down."""
        if step.names[:-1] in self._omitted and step.entry.kind == "folder":
            self._omitted.add(step.names)
        return step.names[:-1] in self._omitted

    def check_spelling(self, names: Names, found: os.stat_result | None) -> None:
        """Raise Conflict if a name leads to another name of this transfer, as where case is ignored.

        Such a name is found, but its folder does not list it. Call this before the name is made.
        """
        if names not in self._twins:
            return
        if found is not None and names[:-1] not in self._spellings:
            self._spellings[names[:-1]] = {path[-1] for path, _ in self.tree.children(names[:-1])}
        listed = self._spellings.get(names[:-1], set())
        if found is None:
            listed.add(names[-1])
        elif names[-1] not in listed:
            raise Conflict("its name collides with another one, as the disk of the target ignores case")

    def check_replaceable(self, step: Step, found: os.stat_result | None) -> None:
        """Raise Conflict or InvalidRequest unless a file or link may take the place of what was found."""
        if found is None:
            return
        _check_kind(step, found)
        if not self.request.overwrite and not step.is_same:
            raise target_exists(step.names)

    def needs_mode(self, step: Step) -> bool:
        """Whether what is there differs from the exact mode."""
        if not self.is_exact or step.found is None or step.entry.kind == "link" or step.entry.mode < 0:
            return False
        return stat.S_IMODE(step.found.st_mode) != exact_mode(step.entry)

    def changes(self) -> Iterator[Change]:
        for step in (*self.folders, *self.files, *self.links):
            entry = step.entry
            path = self.offer.path_of(step.entry)
            if step.found is None or (step.offset != SKIP and not step.is_compared):
                yield Change(path, entry.kind, "create" if step.found is None else "replace", entry.size)
            elif self.needs_mode(step) or (self.offer.version >= VERSION and not has_time(step.found, entry)):
                yield Change(path, entry.kind, "update")

    def batches(self, max_files: int) -> list[list[Step]]:
        """The wanted files, in groups that are synced together. A break loses such a group of small files."""
        batches: list[list[Step]] = []
        size = 0
        folders = set[Names]()
        for step in self.files:
            if step.offset == SKIP:
                continue
            size += step.entry.size
            folders.add(step.names[:-1])
            if not batches or len(batches[-1]) == max_files or size > _BATCH_BYTES or len(folders) > _BATCH_FOLDERS:
                batches.append([])
                size = step.entry.size
                folders = {step.names[:-1]}
            batches[-1].append(step)
        return batches

    def peak_bytes(self, batches: list[list[Step]], *, on_disk: bool) -> int:
        """The most room that the copy takes at any moment: a replaced file is freed at the end of its batch.

        Args:
            on_disk: count as the disk does, where holes take no room; else as `limit_bytes` does.
        """
        created = [step for step in (*self.folders, *self.links) if step.found is None]
        peak = grown = LEAST_BYTES * len(created)
        for batch in batches:
            written = [step for step in batch if not step.is_compared]
            grown += sum(_added_bytes(step, on_disk=on_disk) for step in written)
            peak = max(peak, grown)
            grown -= sum(_freed_bytes(step.found, on_disk=on_disk) for step in written if step.found is not None)
        return peak

    def _look(self, step: Step) -> bool:
        """Find what is there. False: the entry is left out."""
        try:
            if len(step.names) > MAX_LEVELS:
                raise InvalidRequest(f"a path has at most {MAX_LEVELS} levels")
            if problem := name_problem(step.names[-1].decode(errors="surrogateescape")):
                raise InvalidRequest(problem if step.entry.path else f"{problem}: {shown(step.names[-1:])}")
            if step.entry.kind != "folder" and self.place.own.is_way(step.names):
                raise InvalidRequest(f"the node reaches its own files through {shown(step.names)}")
            if step.names[:-1] not in self._missing:
                step.found = self.tree.status(step.names)
            if step.found is not None:
                self.check_spelling(step.names, step.found)
                _check_kind(step, step.found)
        except (OSError, Conflict, InvalidRequest) as error:
            self.give_up(step, error)
            return False
        return True

    def _may_replace(self, step: Step) -> bool:
        """Whether a step may replace what the target has; if not, it is left out.

        A new transfer is refused as a whole; a resumed one may have brought an earlier state itself.
        """
        try:
            self.check_replaceable(step, step.found)
        except Conflict as error:
            if not self.request.is_resumed:
                raise
            self.give_up(step, error)
            return False
        return True

    def _add_folder(self, step: Step) -> None:
        if step.found is None:
            self._missing.add(step.names)
        step.offset = SKIP
        self.folders.append(step)

    def _add_link(self, step: Step) -> None:
        if not HAS_LINKS:
            self.leave_out(step, f"it is a symbolic link, and those are not copied to {NAME}")
            return
        if points_outward(step.entry) and not self._allows_outward:
            remedy = "outward_links: true in the target's entry of `files`"
            if self.request.action == "send":
                remedy = "--outward-links" if self.place.is_trusted else f"--outward-links, and {remedy}"
            self.leave_out(step, f"the link points outward, to {shown((step.entry.link,))}: that needs {remedy}")
            return
        is_link = step.found is not None and stat.S_ISLNK(step.found.st_mode)
        if is_link and read_link(self.tree.folder(step.names[:-1]), step.names[-1]) == step.entry.link:
            step.offset = SKIP
        elif self.place.own.is_way_to_share(step.names):
            self.leave_out(step, "the node reaches an entry of `files` through it, which a link would move")
            return
        elif not self._may_replace(step):
            return
        self.links.append(step)

    def _add_file(self, step: Step) -> None:
        entry = step.entry
        existing = step.found
        request = self.request
        if self.is_exact and entry.mode != exact_mode(entry):
            self.progress.leave_out(self.offer.path_of(entry), "setuid and setgid of a file are never copied", is_error=False)
        # A resumed transfer may have broken off between its last rename and `Done`.
        may_skip = self.offer.is_folder or request.is_resumed or (self.is_exact and not request.overwrite)
        if existing is not None and may_skip and is_copy(existing, entry) and self._trusts_time(step, existing):
            # A new mode would also be that of the file's other names, which may lie outside the share.
            step.is_same = self.needs_mode(step) and existing.st_nlink > 1 and not self.place.is_trusted
            step.offset = 0 if step.is_same else SKIP
        elif existing is not None and may_skip and self._must_compare(step, existing):
            step.is_compared = True
            self.files.append(step)
            return
        elif not self._may_replace(step):
            return
        parent = step.names[:-1]
        name = step.names[-1]
        may_have_begun = (entry.size > BLOCK_BYTES or request.is_resumed) and parent not in self._missing
        if step.offset != SKIP and may_have_begun and not self.options.dry_run and self.tree.status(parent):
            try:
                step.offset = recover(self.tree.folder(parent), name, self.offer.origin, entry)
            except (OSError, InvalidRequest) as error:
                self.give_up(step, error)
                return
        self.files.append(step)

    def _trusts_time(self, step: Step, existing: os.stat_result) -> bool:
        """Whether a time that equals the source's was set by a copy, and is not equal by chance."""
        if may_be_time_of_arrival(existing) and step.names[:-1] not in self._folders_with_times:
            if self._try_time(step, existing) == "refused":
                return False
            self._folders_with_times.add(step.names[:-1])
        return True

    def _must_compare(self, step: Step, existing: os.stat_result) -> bool:
        """Whether the file may be an earlier copy that has not got its time. With `overwrite` it is simply replaced."""
        if self.request.overwrite or existing.st_size != step.entry.size:
            return False
        # The result would tell about a hard link from outside the share.
        return is_plain(existing, may_be_linked=self.place.is_trusted) and self._try_time(step, existing) != "kept"

    def _try_time(self, step: Step, existing: os.stat_result) -> Literal["kept", "ignored", "refused"]:
        """What the disk does with the time of a file. Its folder gets that time for a moment, so that no file is touched."""
        folder = self.tree.folder(step.names[:-1])
        before = status_of_open(folder)
        try:
            set_folder_time(folder, step.entry.modified_ns)
            is_kept = has_time(status_of_open(folder), step.entry)
            set_folder_time(folder, before.st_mtime_ns)
        except (OSError, OverflowError) as error:
            cause = refusal_of_time(error)
            is_foreign_folder = isinstance(error, PermissionError) and before.st_uid != existing.st_uid
            if not cause or is_foreign_folder:  # that says nothing about the disk
                return "kept"
            self._name_lost_times(step, cause)
            return "refused"
        return "kept" if is_kept else "ignored"

    def _name_lost_times(self, step: Step, cause: str) -> None:
        if not self._has_named_times:
            self._has_named_times = True
            self.progress.leave_out(self.offer.path_of(step.entry), f"{NO_TIMES}: {cause}", is_error=False)


def _added_bytes(step: Step, *, on_disk: bool) -> int:
    """The room that a file takes beyond what an earlier attempt has written."""
    size = step.entry.size
    data_bytes = size - step.entry.hole_bytes if on_disk else size
    whole_bytes = max(data_bytes, LEAST_BYTES)
    unwritten_bytes = max(size, LEAST_BYTES) - step.offset
    return min(whole_bytes, unwritten_bytes)


def _freed_bytes(replaced: os.stat_result, *, on_disk: bool) -> int:
    if not on_disk:
        return max(replaced.st_size, LEAST_BYTES)
    is_only_name = replaced.st_nlink == 1  # else its other names keep the blocks
    return stored_bytes(replaced) if is_only_name else 0


def _check_kind(step: Step, found: os.stat_result) -> None:
    """Refuse a step if the target has the wrong kind of file under its name.

    A folder is never replaced, and replaces nothing. A link is replaced only within a folder, an open database never.
    """
    check_not_database(step.names[-1:], found)
    if step.entry.kind == "folder":
        if not stat.S_ISDIR(found.st_mode):
            raise InvalidRequest(f"a link or a file is in the way: {shown(step.names)}")
    elif stat.S_ISDIR(found.st_mode):
        raise Conflict(f"the target is a folder: {shown(step.names)}")
    elif not stat.S_ISREG(found.st_mode) and not (stat.S_ISLNK(found.st_mode) and step.entry.path):
        raise not_plain(step.names)
