"""The end of a transfer that writes the files: it reads the list, has it planned, checks the room, and has it written."""

from __future__ import annotations

import contextlib
import stat
from typing import Final

from majula.errors import Conflict, DiskFull, LimitReached, ProtocolError
from majula.transfer.exclusions import Exclusions
from majula.transfer.folders import Tree, check_not_own
from majula.transfer.planning import LEAST_BYTES, Plan, Step
from majula.transfer.protocol import (
    EXCLUDED,
    MAX_FILES,
    MAX_OTHERS,
    MAX_PATH_BYTES,
    SKIP,
    VERSION,
    Done,
    Entries,
    Entry,
    More,
    Offer,
    Options,
    Pipe,
    Progress,
    Report,
    Request,
    Wanted,
    expect,
    expect_any,
    put,
)
from majula.transfer.settings import MAX_LEVELS, Place, checked
from majula.transfer.targets import Target, Targets
from majula.transfer.writing import Writer

_BATCH_FILES: Final = 128  # each is open until its batch is synced, and two batches are under way


def receive(pipe: Pipe, place: Place, progress: Progress, *, request: Request, owner: str, targets: Targets) -> None:
    """Receive a file or folder. Paths and room are checked before the first byte. When this returns, all that `progress` does
    not name as left out is on disk. Raises MajulaError and OSError."""
    options = request.options or Options()
    offer, files, others = _read_offer(pipe, progress)
    if offer.version < VERSION and request.options is not None:
        _name_losses(offer, options, progress)
    with contextlib.closing(Tree(place.root)) as tree:
        found = tree.status(place.names)
        # A folder that exists is the copy of a folder, unless the path ends with a slash: so the same request copies the rest.
        is_inside = place.is_inside or (not offer.is_folder and found is not None and stat.S_ISDIR(found.st_mode))
        target = Target(place.root, checked((*place.names, offer.name)) if is_inside else place.names, offer.is_folder)
        check_not_own(place, target.names, None)
        plan = Plan(tree, place, target.names, offer, request=request, progress=progress)
        if Exclusions(options.exclude).excludes_source(offer.name, is_folder=offer.is_folder):
            progress.leave_out(offer.path_of(), EXCLUDED, is_error=False)
            _agree(plan)
            put(pipe, Wanted([SKIP] * len(files), VERSION))
        elif options.dry_run:
            plan.add(others + files)
            _fitting_batches(plan, owner, None)
            for change in plan.changes():
                progress.foresee(change)
            _agree(plan)
            put(pipe, Wanted([SKIP] * len(files), VERSION))
        else:
            with targets.claim(owner, target, progress):
                plan.add(others + files)
                batches = _fitting_batches(plan, owner, targets)
                writer = Writer(plan)
                with targets.noted(owner, target):
                    _agree(plan)
                    writer.make_folders()
                    _receive_files(pipe, plan, writer, files, batches)
                    targets.tidy(owner, target)  # before the folders get their times
                    writer.finish(pipe)
    if progress.errors and request.options is None:  # a node of 0.1.0 reads no report, and would call this `done`
        first = progress.omissions[0]
        raise Conflict(f"{progress.errors} left out, the rest has arrived; {first.path}: {first.reason}")
    put(pipe, Done(progress.report()))


def _agree(plan: Plan) -> None:
    plan.progress.count([step.entry for step in (*plan.folders, *plan.links)])
    plan.progress.agree(plan.offer, [step.entry for step in plan.files], [step.offset for step in plan.files])


def _receive_files(pipe: Pipe, plan: Plan, writer: Writer, files: list[Entry], batches: list[list[Step]]) -> None:
    wanted: list[list[Step]] = []
    offsets: dict[bytes, int] = {}
    for batch in batches:
        steps = [step for step in batch if not plan.is_in_omitted_folder(step)]
        wanted.append(steps)
        offsets.update((step.entry.path, step.offset) for step in steps)
    put(pipe, Wanted([offsets.get(entry.path, SKIP) for entry in files], VERSION))
    writer.receive(pipe, wanted)


def _read_offer(pipe: Pipe, progress: Progress) -> tuple[Offer, list[Entry], list[Entry]]:
    """Read the offer, its files, and its folders and links, of which each comes after its folder."""
    offer = expect_any(pipe, Offer, More)
    if isinstance(offer, More):
        put(pipe, More())
        offer = expect(pipe, Offer)
    has_more = offer.is_folder and offer.version >= VERSION
    if has_more:
        put(pipe, More())
    files = _read_entries(pipe, offer.files, MAX_FILES)
    others = _read_entries(pipe, offer.others, MAX_OTHERS) if has_more else []
    if has_more:
        progress.add_omissions(expect(pipe, Report))
    by_path = {entry.path: entry for entry in files + others}
    if (
        len(by_path) != len(files) + len(others)
        or any(entry.kind != "file" for entry in files)
        or any(entry.kind == "file" or (entry.kind == "link" and (not entry.link or b"\0" in entry.link)) for entry in others)
        or (not offer.is_folder and set(by_path) != {b""})
    ):
        raise ProtocolError("the list of files does not fit its offer")
    if offer.is_folder:
        _add_missing_folders(by_path)
    return offer, files, sorted((entry for entry in by_path.values() if entry.kind != "file"), key=lambda entry: entry.path)


def _read_entries(pipe: Pipe, count: int, maximum: int) -> list[Entry]:
    entries: list[Entry] = []
    path_bytes = 0
    while len(entries) < count:
        if count > maximum or path_bytes > MAX_PATH_BYTES:
            raise _too_many()
        page = expect(pipe, Entries).entries
        path_bytes += sum(len(entry.path) + len(entry.link) for entry in page)
        entries += page
    if len(entries) != count:
        raise ProtocolError("the list of files does not fit its offer")
    return entries


def _add_missing_folders(by_path: dict[bytes, Entry]) -> None:
    """Add the folders that the paths imply: a sender of 0.1.0 names only files.

    Raises ProtocolError if something lies below a link or a file.
    """
    if by_path.setdefault(b"", Entry(b"", 0, 0, False, kind="folder")).kind != "folder":
        raise ProtocolError("the list of files does not fit its offer")
    added_bytes = 0
    for path in list(by_path):
        if path.startswith(b"/") or path.count(b"/") > MAX_LEVELS:
            checked(tuple(path.split(b"/")))
        while (path := path.rpartition(b"/")[0]) not in by_path:
            by_path[path] = Entry(path, 0, 0, False, kind="folder")
            added_bytes += len(path)
        if by_path[path].kind != "folder":
            raise ProtocolError("the list has a path below a link or a file")
        if len(by_path) > MAX_FILES + MAX_OTHERS or added_bytes > MAX_PATH_BYTES:
            raise _too_many()


def _too_many() -> LimitReached:
    return LimitReached(
        f"a transfer has at most {MAX_FILES:,} files and {MAX_OTHERS:,} folders and links, "
        f"each with {MAX_PATH_BYTES >> 20} MiB of paths",
        limit="files",
    )


def _name_losses(offer: Offer, options: Options, progress: Progress) -> None:
    """Say what a sender of 0.1.0 does not send. That is an error only if the user has asked for exact modes."""
    older = "the other node is of an older version, which"
    lost = "modes, holes, empty folders or times of folders" if offer.is_folder else "modes or holes"
    progress.leave_out(offer.path_of(), f"{older} sends no {lost}", is_error=options.perms)
    if offer.left_out:
        reason = f"{older} leaves out {offer.left_out:,} links or special files without naming them"
        progress.leave_out(offer.path_of(), reason, is_error=False)


def _fitting_batches(plan: Plan, owner: str, targets: Targets | None) -> list[list[Step]]:
    """The wanted files, in batches that fit at the target.

    Where room is short, files are replaced one by one. targets: None reserves nothing. Raises DiskFull.
    """
    batches = plan.batches(_BATCH_FILES)
    try:
        _check_room(plan, batches, owner, targets)
    except DiskFull:
        if not plan.request.overwrite:
            raise
        batches = plan.batches(1)
        _check_room(plan, batches, owner, targets)
    return batches


def _check_room(plan: Plan, batches: list[list[Step]], owner: str, targets: Targets | None) -> None:
    """Raise DiskFull unless the copy fits within `limit_bytes` of the target, and on its disk."""
    if plan.place.limit_bytes:
        _check_limit(plan, batches, owner, targets)
    needed = plan.peak_bytes(batches, on_disk=True)
    folder = plan.top if plan.offer.is_folder else plan.top[:-1]
    free = plan.tree.free_bytes(folder)
    if needed > free:
        raise DiskFull(f"{needed:,} bytes are needed, and the disk of the target leaves {free:,}")


def _check_limit(plan: Plan, batches: list[list[Step]], owner: str, targets: Targets | None) -> None:
    def measure_room() -> int:
        return plan.place.limit_bytes - _used_bytes(plan.tree)

    needed = plan.peak_bytes(batches, on_disk=False)
    if targets is not None:
        # In a single batch, no replaced file is freed before the end. So its peak is all that is written.
        all_steps = [step for batch in batches for step in batch]
        total = plan.peak_bytes([all_steps], on_disk=False)
        targets.reserve(owner, needed, measure_room, total_bytes=total)
        return
    room = max(0, measure_room())
    if needed > room:
        raise DiskFull(f"{needed:,} bytes are needed, and limit_bytes of the target leaves {room:,}")


def _used_bytes(tree: Tree) -> int:
    """What counts against `limit_bytes`."""
    used = 0
    for _, status in tree.walk(()):
        used += LEAST_BYTES if stat.S_ISDIR(status.st_mode) else max(status.st_size, LEAST_BYTES)
    return used
