"""Copies on this system's disk: names, links, modes and local paths. Both ends of a transfer run here, over a pipe in memory."""

import errno
import os
import re
import stat
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing as closing_tree
from queue import SimpleQueue
from types import SimpleNamespace

import pytest
from blake3 import blake3
from click.testing import CliRunner

from majula.api.cli import transfers as command
from majula.config.load import load_node_config
from majula.errors import ConfigError, ConnectionLost, InvalidRequest, MajulaError
from majula.system import files, folders
from majula.system.folders import names
from majula.transfer.exclusions import Exclusions
from majula.transfer.folders import Tree, closing, own_place, shared_place
from majula.transfer.partial import hidden_names
from majula.transfer.protocol import (
    BLOCK_BYTES,
    SKIP,
    VERSION,
    Block,
    Entries,
    Entry,
    More,
    Offer,
    Options,
    Progress,
    Request,
    Unchanged,
    Wanted,
    expect,
    put,
)
from majula.transfer.receiving import receive
from majula.transfer.sending import send
from majula.transfer.settings import Place, Share, checked
from majula.transfer.targets import Target, Targets, owner_name
from tests.unit.transfer.ends import FILM, MemoryPipe, at_block, settings

IS_WINDOWS, IS_LINUX = sys.platform == "win32", sys.platform == "linux"
TIME_NS = 1_600_000_000_123_456_700
NOT_ON_WINDOWS = (
    *("..\\..\\outside.txt", "\\top", "C:x", "C:\\x", "a.txt:stream", "a::$DATA", "a<b", "a>b", 'a"b', "a|b", "a?", "a*"),
    *("con", "CON.txt", "con.air.1997.nfo", "nul .txt", "aux", "Prn", "COM1", "lpt9.x", "COM¹", "LPT³.a", "CONIN$", "conout$"),
    *("dot.", "space ", "...", ".. ", "tab\t", "line\n", "\x01", "PROGRA~1", "longf~12.txt", "PRX4F2~K.DOC", "caf\udce9"),
)
EVERYWHERE = (
    *("console", "con_", "a.con", "COM10", ".hidden", " first", "a b", "notes~", "~$report.docx", "pkg_1.0~rc1.deb"),
    *("chapter one~1.txt", "a~b.txt", "Verklärte Nacht (1899).mp3", "日本語", "🎬"),
)


@pytest.fixture
def source(tmp_path):
    (tmp_path / "source").mkdir()
    return tmp_path / "source"


@pytest.fixture
def target(tmp_path):
    (tmp_path / "in").mkdir()
    return tmp_path / "in" / "target"


def download(sender, target, *, on_block=None, **how):
    there, back, progress = SimpleQueue(), SimpleQueue(), Progress()
    sending, receiving = MemoryPipe(back, there), MemoryPipe(there, back, on_block)
    request = Request("0" * 16, "send", options=how.pop("options", Options()), **how)
    notes = next(folder for folder in target.parents if folder.name == "in").with_name("notes")
    with ThreadPoolExecutor(1) as pool, receiving.resetting():
        sent = pool.submit(sending.resetting()(sender), sending, request)
        receive(receiving, own_place(str(target)), progress, request=request, owner="a.1", targets=Targets(notes))
    sent.result()
    return progress


def copy(source, target, **how):
    return download(lambda pipe, request: send(pipe, own_place(str(source)), Progress(), request=request), target, **how)


def from_linux(target, paths, *, others=(), mode=0o644, modified_ns=TIME_NS, **how):
    """A folder with names that this system may not have. Each file contains its path."""
    entries = [
        Entry(path, len(path), modified_ns, False, mode) for path in (one.encode(errors="surrogateescape") for one in paths)
    ]
    rest = [Entry(b"", 0, TIME_NS, False, 0o755, "folder"), *others]

    def sender(pipe, request):
        put(pipe, Offer(b"top", b"origin", True, len(entries), 0, VERSION, len(rest)))
        put(pipe, Entries(entries))
        expect(pipe, More)
        put(pipe, Entries(rest))
        put(pipe, Progress().report())
        for entry, offset in zip(entries, expect(pipe, Wanted).offsets, strict=True):
            if offset != SKIP:
                put(pipe, Block(blake3(entry.path).digest()))
                pipe.write(entry.path)
                put(pipe, Unchanged())

    return download(sender, target, **how)


def contents(folder):
    return {path.relative_to(folder).as_posix(): path.read_bytes() for path in folder.rglob("*") if path.is_file()}


def errors(progress):
    return {one.path: one.reason for one in progress.omissions if one.is_error}


def link_folder(link, folder):
    if not IS_WINDOWS:
        return link.symlink_to(folder)
    import _winapi  # noqa: PLC0415

    try:
        _winapi.CreateJunction(str(folder), str(link))
    except OSError:
        pytest.skip("Wine makes no junctions")


# --- names


def test_names_that_windows_would_take_for_something_else_have_a_problem_there():
    assert [name for name in NOT_ON_WINDOWS if not names.problem_on_windows(name)] == []
    assert [name for name in NOT_ON_WINDOWS if names.problem_on_macos(name)] == ["caf\udce9"]
    assert [name for name in NOT_ON_WINDOWS if names.problem_on_linux(name)] == []
    assert [name for name in EVERYWHERE if names.problem_on_windows(name)] == []
    assert all(folders.name_problem(name) for name in ("", ".", "..", "a/b", "a\0b"))


def test_the_problem_of_a_name_says_what_to_change():
    assert names.problem_on_windows("song.mp3  ") == "Windows allows no space at the end of a name"
    assert names.problem_on_windows("12:30.log") == "Windows allows no ':' in a name"
    assert names.problem_on_windows("con.air.nfo") == "Windows keeps the name CON for a device"


@pytest.mark.parametrize(("one", "other"), [("é", "E\u0301"), ("mesh.token", "meſh.to\u212aen"), ("key", "k\u200cey")])
def test_spellings_that_a_disk_takes_for_one_are_folded_alike(one, other):
    assert folders.folded(one.encode()) == folders.folded(other.encode())


def test_each_name_arrives_as_itself_or_is_an_error_and_none_leaves_the_target(target, tmp_path):
    refused = [name for name in NOT_ON_WINDOWS if folders.name_problem(name)]
    progress = from_linux(target, (*NOT_ON_WINDOWS, *EVERYWHERE))
    assert contents(target) == {name: os.fsencode(name) for name in (*NOT_ON_WINDOWS, *EVERYWHERE) if name not in refused}
    assert set(errors(progress)) == {f"top/{name}".replace("\udce9", "\ufffd") for name in refused}
    assert (sorted(os.listdir(tmp_path)), os.listdir(target.parent)) == (["in", "notes"], ["target"])


def test_folder_with_an_impossible_name_is_named_once_and_the_rest_arrives(target):
    progress = from_linux(target, ("..\\up/a", "..\\up/deep/b", "good"))
    assert (list(errors(progress)), len(contents(target))) == ((["top/..\\up"], 1) if IS_WINDOWS else ([], 3))


def test_single_file_with_an_impossible_name_fails_the_transfer(target):
    def sender(pipe, request):
        put(pipe, Offer(b"..\\outside.txt", b"origin", False, 1, 0, VERSION))
        put(pipe, Entries([Entry(b"", 0, TIME_NS, False)]))
        put(pipe, Unchanged())

    target.mkdir()
    if IS_WINDOWS:
        with pytest.raises(InvalidRequest, match=r"outside\.txt"):
            download(sender, target)
    else:
        download(sender, target)
    assert os.listdir(target.parent) == ["target"]


def test_names_that_differ_by_case_or_form_both_arrive_or_one_is_an_error(target):
    paths = ("readme", "README", "lib/x", "LIB/x", "é", "e\u0301", "ä", "Ä")
    for _ in range(2):
        progress = from_linux(target, paths, overwrite=True)
        assert all(content == path.encode() for path, content in contents(target).items())
        assert len(contents(target)) + progress.errors == len(paths)


def test_another_spelling_reaches_no_journal_and_no_target_that_is_being_written():
    assert Target("/r", (b"Films",), True).overlaps(Target("/r", (b"films", b"a"), False)) != IS_LINUX
    if not IS_LINUX:
        with pytest.raises(InvalidRequest):
            checked((hidden_names(b"film")[1].upper(),))


@pytest.mark.parametrize(("pattern", "name"), [("secret/", "Secret"), ("caf?", "cafe\u0301"), ("[[:upper:]]", "a")])
def test_exclusions_ignore_case_and_form_where_the_disks_do(source, target, pattern, name):
    (source / name).mkdir()
    copy(source, target, options=Options(exclude=(pattern,)))
    assert os.listdir(target) == [name] * IS_LINUX
    assert not Exclusions([pattern]).excludes((name.encode(),), is_folder=True)  # names of another node


def test_note_of_a_node_with_the_name_of_a_device_is_a_file():
    assert not folders.name_problem(owner_name("con", "0" * 16))


# --- shares


def test_share_hides_own_files_in_each_spelling_or_there_is_no_share(source):
    if not folders.HAS_SHARES:
        with pytest.raises(InvalidRequest, match="shared folders need Linux or macOS"):
            settings(Share("/shared")).place("a", node="a", is_target=False)
        return
    own = shared_place(Place(str(source), ()), own_paths=[str(source / "clé.key")]).own
    assert own.has_path(("CLé.KEY.bak".encode(),))
    assert own.has_path(("CLE\u0301.\u212aEY".encode(),)) != IS_LINUX


def test_configuration_with_a_share_is_refused_where_there_are_none(tmp_path):
    (file := tmp_path / "node.yaml").write_text("node_id: a\nfiles: [{path: shelf}]\n")
    if folders.HAS_SHARES:
        assert load_node_config(file).config.files
    else:
        with pytest.raises(ConfigError, match="shared folders need Linux or macOS, and this is Windows"):
            load_node_config(file)


# --- links


def test_link_to_a_folder_is_not_followed_at_either_end(source, target, tmp_path):
    (outside := tmp_path / "outside").mkdir()
    (outside / "secret").write_bytes(b"secret")
    target.mkdir()
    link_folder(target / "way", outside)
    link_folder(source / "out", outside)
    assert list(errors(from_linux(target, ("way/new",)))) == ["top/way"]
    assert list(errors(copy(source, target))) == ["source/out"]
    assert (os.listdir(outside), os.listdir(target)) == (["secret"], ["way"])
    with closing_tree(Tree(str(target))) as tree, pytest.raises(OSError) as refused:
        tree.folder((b"way",))
    assert refused.value.errno in (errno.ELOOP, errno.ENOTDIR)


def test_link_arrives_or_is_an_error(target):
    progress = from_linux(target, ("a",), others=[Entry(b"latest", 0, TIME_NS, False, kind="link", link=b"a")])
    assert (list(errors(progress)), (target / "latest").is_symlink()) == ((["top/latest"], False) if IS_WINDOWS else ([], True))


def test_open_folder_stays_the_same_when_another_takes_its_name(source):
    (source / "a").mkdir()
    with closing_tree(Tree(str(source))) as tree:
        folder = tree.folder((b"a",))
        (source / "a").rename(source / "moved")
        (source / "a").mkdir()
        os.close(folders.create_file(folder, b"new"))
    assert list(contents(source)) == ["moved/new"]


# --- bytes, times and modes


def test_folder_arrives_with_its_bytes_and_times_and_is_then_skipped(source, target):
    (source / "a" / "empty").mkdir(parents=True)
    (source / "a" / "lines.txt").write_bytes(b"one\ntwo\r\n\x1athree")
    (source / "none").touch()
    for path in ("a/empty", "a/lines.txt", "none", "a"):
        os.utime(source / path, ns=(TIME_NS, TIME_NS))
    first = copy(source, target)
    assert (first.files, first.omissions, contents(target)) == (2, (), contents(source))
    assert {path.stat().st_mtime_ns for path in target.rglob("*")} == {TIME_NS}
    assert copy(source, target).skipped == 2


def test_broken_copy_goes_on_where_it_broke(source, target):
    def cut():
        raise ConnectionLost("cut")

    (source / "film").write_bytes(FILM)
    with pytest.raises(ConnectionLost):
        copy(source / "film", target, on_block=at_block(2, cut))
    assert copy(source / "film", target, is_resumed=True).moved_bytes == len(FILM) - 2 * BLOCK_BYTES
    assert contents(target.parent) == {"target": FILM}


def test_holes_arrive_as_zeros(source, target):
    with closing_tree(Tree(str(source))) as tree, closing(folders.create_file(tree.folder(()), b"disk")) as file:
        folders.set_size(file, BLOCK_BYTES + 8_192)
        os.write(file, b"middle")
        folders.set_size(file, 3 * BLOCK_BYTES)
    with closing(files.open_to_read(source / "disk")) as file:
        assert not folders.is_hole(file, BLOCK_BYTES, 2 * BLOCK_BYTES)
    copy(source / "disk", target)
    assert target.read_bytes() == (bytes(BLOCK_BYTES + 8_192) + b"middle").ljust(3 * BLOCK_BYTES, b"\0")


def test_no_file_or_folder_is_offered_as_writable_for_all(source):
    (source / "a").touch(0o644)
    source.chmod(0o755)
    with closing_tree(Tree(str(source))) as tree:
        assert not (tree.status(()).st_mode | tree.status((b"a",)).st_mode) & 0o022


def test_private_file_arrives_private_and_stays_so_when_it_is_replaced(target):
    from_linux(target, ("key",), mode=0o600)
    assert files.exposure(target / "key") is None
    assert from_linux(target, ("key",), overwrite=True, modified_ns=0).moved_bytes == 3
    assert files.exposure(target / "key") is None


def test_exact_mode_is_kept_or_is_an_error(target):
    assert list(errors(from_linux(target, ("a",), mode=0o750, options=Options(perms=True)))) == ["top/a"] * IS_WINDOWS


def test_read_only_file_arrives_and_can_be_replaced(target):
    from_linux(target, ("a",), mode=0o444)
    assert from_linux(target, ("a",), overwrite=True, modified_ns=0).moved_bytes == 1
    assert (os.listdir(target), (target / "a").stat().st_mode & stat.S_IWUSR) == (["a"], 0)


def test_open_file_is_replaced_or_named_and_whole(target, monkeypatch):
    if IS_WINDOWS:
        monkeypatch.setattr("majula.system.files.windows._PAUSES_S", ())
    target.mkdir()
    (target / "open").write_bytes(b"old")
    with (target / "open").open("rb"):
        progress = from_linux(target, ("open", "other"), overwrite=True)
    assert contents(target) == {"open": b"old" if IS_WINDOWS else b"open", "other": b"other"}
    assert ["has it open" in reason for reason in errors(progress).values()] == [True] * IS_WINDOWS


# --- local paths


def test_path_may_be_longer_than_260_characters(target):
    deep = ["d" * 100] * 4
    assert from_linux(target, ("/".join((*deep, "a")),)).files == 1
    assert copy(target.joinpath(*deep, "a"), target.with_name("back")).files == 1
    with closing_tree(Tree(str(target))) as tree:  # pytest could not remove it
        folders.remove_file(tree.folder(tuple(map(str.encode, deep))), b"a")


def test_missing_source_is_named_as_it_was_given(source, target):
    with pytest.raises(MajulaError, match=re.escape(os.path.realpath(source / "missing"))):
        copy(source / "missing", target)


def test_only_an_absolute_path_is_absolute(tmp_path):
    assert folders.is_absolute(str(tmp_path))
    words = ("a", "C:a", "\\a", "/a", "C:\\a", "c:/a", "\\\\server\\share\\a", "\\\\?\\C:\\a")
    assert [word for word in words if folders.is_absolute(word)] == (list(words[4:]) if IS_WINDOWS else ["/a"])


@pytest.fixture
def cp(monkeypatch, source):
    """What the command would ask its node for."""

    def run(*words):
        starts = []
        monkeypatch.setattr(command, "_follow_all", lambda options, given: starts.extend(given))
        monkeypatch.setattr(command, "run_stoppable", lambda _: 0)
        result = CliRunner().invoke(command.cp, words)
        assert result.exit_code == 0, result.output
        client = SimpleNamespace(upload=lambda *ends, **_: ("up", *ends), download=lambda *ends, **_: ("down", *ends))
        return [start(client) for start in starts]

    monkeypatch.chdir(source)
    return run


def test_command_tells_local_paths_from_nodes(cp, source):
    here = os.getcwd()
    assert cp(str(source / "a"), "home:x") == [("up", "home", str(source / "a"), "x")]
    assert cp("home:x", str(source / "a")) == [("down", "home", "x", str(source / "a"))]
    assert cp("q:/x", ".") == [("down", "q", "/x", here + os.sep)]
    assert cp("a", "b", f"home:x{os.sep}y") == [("up", "home", os.path.join(here, name), "x/y/") for name in "ab"]


def test_command_expands_what_the_shell_does_not(cp, source):
    for name in ("a.log", "b.log", "[a].txt", "a.txt"):
        (source / name).touch()
    expected = ["a.log", "b.log", "[a].txt"] if IS_WINDOWS else ["*.log", "[a].txt"]
    assert [os.path.basename(start[2]) for start in cp("*.log", "[a].txt", "home:")] == expected
    assert cp("home:*", "~/a") == [("down", "home", "*", os.path.abspath(os.path.expanduser("~/a") if IS_WINDOWS else "~/a"))]


# --- the kernel of Windows

if IS_WINDOWS:
    from majula.system.folders import windows_nt

    @pytest.mark.parametrize("name", [b"..", b"..\\secret", b"a\\b", b"a/b", b"C:secret", b"a:stream"])
    def test_name_that_passed_no_check_is_still_no_path_or_stream_on_windows(source, name):
        (source / "a").mkdir()
        for path in (source / "a" / "b", source.with_name("secret")):
            path.touch()
        with closing_tree(Tree(str(source))) as tree, pytest.raises(OSError, match="Windows does not allow this name"):
            tree.status((name,))

    def test_entry_whose_acl_allows_nothing_is_named_and_the_rest_arrives(source, target, monkeypatch):
        """Each disk has such a folder at its root. Wine checks no ACLs, so this refuses as Windows does."""
        create, read_attributes, access_denied = windows_nt._create, 0x80, 0xC0000022

        def checked_create(handle, rights, wanted, *rest):
            is_closed = wanted._obj.name.contents.size == 2 * len("System Volume Information")
            return access_denied if is_closed and rights != read_attributes else create(handle, rights, wanted, *rest)

        (source / "System Volume Information").mkdir()
        (source / "photo").write_bytes(b"photo")
        monkeypatch.setattr(windows_nt, "_create", checked_create)
        assert list(errors(copy(source, target))) == ["source/System Volume Information"]
        assert contents(target) == {"photo": b"photo"}
