"""What the API's page teaches, and in which order: the lessons, then the subjects. A lesson is a task in shell commands.

`tests/documents/test_api_examples.py` runs the lessons, and the examples that they prepare.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

import msgspec

from majula.api.http.examples import GATEWAY_A, GATEWAY_B, THIS_GATEWAY, Example
from majula.operations import Operation, all_operations

SUBJECTS: Mapping[str, str] = {
    "topics": "Publish messages, and subscribe to them.",
    "rpc": "Call the functions that programs offer.",
    "calls": "Fetch the result of a slow call later.",
    "messages": "Send private messages to one client.",
    "clients": "See which programs are attached.",
    "nodes": "See the nodes of the mesh.",
    "servers": "See the public nodes of the mesh, and add a further one.",
    "status": "See whether the node is healthy.",
    "tokens": "Give programs access.",
    "tunnels": "Let a port of one node reach a service behind another.",
    "proxies": "Publish web services of any node through nginx.",
    "transfers": "Copy files between nodes.",
    "files": "See what another node shares.",
    "raft": "Keep replicated keys, and add members and learners.",
    "elections": "Put one of several programs on duty.",
    "stores": "Queue jobs, work on them, and take in webhooks.",
    "sessions": "Be a whole client over plain HTTP.",
    "sites": "Publish a service of the caller's own node under a host name.",
    "certificates": "See the certificates of the proxies.",
    "mappings": "Serve a path of the gateway from a service.",
    "config": "Change settings, share folders, and give rights to other nodes.",
    "offers": "See what a node offers to others.",
    "channels": "Set where the node listens for other nodes, and which it dials.",
    "links": "See, make and end links to other nodes.",
    "routes": "See the path to each node.",
    "mesh": "Find out why a node is slow or unreachable.",
    "signaling": "See the nodes of a signaling server.",
    "cluster": "Invite and remove nodes.",
    "nats": "See the bridge to NATS.",
    "node": "See facts about this node.",
    "events": "See what has happened.",
    "metrics": "Read the node's figures.",
    "log": "Change a log level for a time.",
    "debug": "Look into a running role.",
    "audit": "See who has changed what.",
}
"""The purpose of each subject, in the order in which a newcomer needs them."""

_FOLLOWS: Mapping[str, str] = {
    "tunnels.start": "POST /majula/v1/tunnels/open",
    "transfers.cancel": "POST /majula/v1/transfers",
    "mappings.stop": "POST /majula/v1/mappings/start",
    **dict.fromkeys(("sites.show", "sites.check", "sites.remove"), "PUT /majula/v1/sites/{host}"),
    **dict.fromkeys(("channels.change", "channels.remove"), "POST /majula/v1/channels"),
    **dict.fromkeys(("sessions.close", "sessions.events", "sessions.packages"), "POST /majula/v1/sessions"),
    **dict.fromkeys(("elections.status", "elections.giveup", "elections.leave"), "POST /majula/v1/elections/{group}"),
}
"""Operations whose example uses what the example of another route makes."""

PAIR = (
    "Examples that name nodes are written for node `a` of the README's pair: `python run_node.py cluster_configs/pair/a.yaml` "
    f"has its gateway at `{GATEWAY_A}`, and `b.yaml` at `{GATEWAY_B}`. In another mesh, put in your own addresses, names and "
    "token. A value in capitals, such as `ID`, stands for one from an earlier answer. All commands are for a POSIX shell."
)


class Step(msgspec.Struct, frozen=True):
    """One command, and what it is for. stays: it runs until Ctrl-C."""

    text: str
    command: str
    stays: bool = False


class Lesson(msgspec.Struct, frozen=True):
    """One task.

    undo: commands that take it back. prepares: the subjects and operations whose examples need it. provides: what they need.
    """

    name: str
    title: str
    steps: tuple[Step, ...]
    undo: tuple[str, ...] = ()
    prepares: tuple[str, ...] = ()
    provides: str = ""


def by_subject() -> dict[str, list[Operation]]:
    """The operations of the REST API, in the order of `SUBJECTS`. A subject that is not listed there comes last."""
    found: dict[str, list[Operation]] = {subject: [] for subject in SUBJECTS}
    for operation in all_operations():
        if operation.path:
            found.setdefault(operation.name.partition(".")[0], []).append(operation)
    return found


def all_lessons(*, needs_token: bool) -> tuple[Lesson, ...]:
    """The lessons of a gateway. The first works at any node, and the others beside the pair."""
    return _first_steps(needs_token=needs_token), _tunnel(), _proxy(), _transfer(), _learner(), _worker(), _lock()


def lesson_for(name: str, lessons: tuple[Lesson, ...]) -> Lesson | None:
    """The lesson that prepares the examples of this operation or subject."""
    subject = name.partition(".")[0]
    return next((lesson for lesson in lessons if name in lesson.prepares or subject in lesson.prepares), None)


def prerequisites(name: str, lesson: Lesson | None) -> str:
    """What the example of this operation needs, in sentences; empty: nothing."""
    sentences = []
    if lesson is not None:
        sentences.append(f'The lesson "{lesson.title}" prepares this example: {lesson.provides}.')
    if name in _FOLLOWS:
        sentences.append(f"First run the example of `{_FOLLOWS[name]}`.")
    if name == "sites.set":
        sentences.append(f"The caller is `a`, so expose the service there too: `{_curl(GATEWAY_A, 'tunnels.expose')}`.")
    return " ".join(sentences)


def needed_scope(operation: Operation) -> str:
    """The scope that a token needs for this operation, in a sentence; empty: none."""
    if not operation.scope:
        return ""
    field = operation.scope_field
    wanted = field[1:] if field.startswith("=") else f"<{field}>"
    return f"Needs the scope `{operation.scope}:{wanted}`."


def _curl(gateway: str, name: str, *, needs_token: bool = False, **changed: Any) -> str:
    """The declared example of an operation, with some fields changed. None leaves a field out."""
    operation = next(operation for operation in all_operations() if operation.name == name)
    fields = {field: value for field, value in (json.loads(operation.example) | changed).items() if value is not None}
    example = Example(operation.method, f"/majula/v1{operation.path}", fields, gateway, streams=operation.streams)
    return example.curl(needs_token=needs_token)


def _first_steps(*, needs_token: bool) -> Lesson:
    def here(name: str) -> str:
        return _curl(THIS_GATEWAY, name, needs_token=needs_token)

    token = Step(
        "This gateway needs a token. Create one on the node's machine, in each terminal that you use. Each `-s` adds a "
        "scope; other operations name the scopes that they need.",
        "export TOKEN=$(majula token create --expires 1h -s publish:news -s subscribe:news -s call:add)",
    )
    steps = (
        Step("Subscribe to a topic in a second terminal. The answer stays open.", here("topics.subscribe"), stays=True),
        Step("Publish any JSON. The subscriber prints it.", here("topics.publish")),
        Step("Call a function. The node itself offers `add`, as the provider `init`.", here("rpc.call")),
    )
    return Lesson("start", "Publish, subscribe and call", (token, *steps) if needs_token else steps)


def _service_behind_b() -> tuple[Step, Step]:
    return (
        Step(
            "Start a web service in a second terminal, unless it runs already. It stands for any service on the machine of `b`.",
            'site=$(mktemp -d) && echo hello > "$site/index.html" && python3 -u -m http.server 18000 -b 127.0.0.1 -d "$site"',
            stays=True,
        ),
        Step("At `b`, expose its port to `a`. Other nodes reach only what is exposed.", _curl(GATEWAY_B, "tunnels.expose")),
    )


def _tunnel() -> Lesson:
    return Lesson(
        "tunnel",
        "Open a tunnel",
        steps=(
            *_service_behind_b(),
            Step("At `a`, add a tunnel from port 18001 to that service.", _curl(GATEWAY_A, "tunnels.add")),
            Step("Fetch the page through the tunnel.", "curl -s http://127.0.0.1:18001/"),
        ),
        undo=(_curl(GATEWAY_A, "tunnels.remove"), _curl(GATEWAY_B, "tunnels.expose", remove=True)),
        prepares=("tunnels", "mappings"),
        provides="a service on port 18000, which `b` exposes to `a`",
    )


def _proxy() -> Lesson:
    return Lesson(
        "proxy",
        "Publish a web service through a proxy",
        steps=(
            *_service_behind_b(),
            Step(
                "At `a`, open a port for visitors. nginx must be installed; the node starts it.",
                _curl(GATEWAY_A, "config.change", change={"proxy": {"http": "127.0.0.1:18002"}}, dry_run=None),
            ),
            Step("At `a`, lead a host name to the service.", _curl(GATEWAY_A, "proxies.set")),
            Step("Fetch the page through nginx. Names below `localhost` need no DNS.", "curl -s http://demo.localhost:18002/"),
        ),
        undo=(
            _curl(GATEWAY_A, "proxies.remove"),
            _curl(GATEWAY_A, "config.change", change={"proxy": {"http": None}}, dry_run=None),
            _curl(GATEWAY_B, "tunnels.expose", remove=True),
        ),
        prepares=("proxies", "sites"),
        provides="a port for visitors at `a` (`proxy.http`), and a service on port 18000, which `b` exposes to `a`",
    )


def _transfer() -> Lesson:
    share_of_b: dict[str, Any] = {"path": "/tmp/majula-b", "to": ["a"]}  # noqa: S108 - the first step makes it, or fails
    return Lesson(
        "transfer",
        "Copy a file",
        steps=(
            Step(
                "Make a folder for each node, and a file.",
                "mkdir -m 700 /tmp/majula-a /tmp/majula-b && echo hello > /tmp/majula-a/hello.txt",
            ),
            Step("At `a`, share its folder. By HTTP, both ends of a copy must be in shares.", _curl(GATEWAY_A, "config.share")),
            Step("At `b`, share its folder, and let `a` write there.", _curl(GATEWAY_B, "config.share", **share_of_b)),
            Step("At `a`, start the copy. A target that ends with `/` is a folder.", _curl(GATEWAY_A, "transfers.start")),
            Step("See its progress. The `state` becomes `done`.", _curl(GATEWAY_A, "transfers.list")),
            Step("Read the copy.", "cat /tmp/majula-b/hello.txt"),
        ),
        undo=(
            _curl(GATEWAY_A, "config.share", write=None, remove=True),
            _curl(GATEWAY_B, "config.share", **share_of_b, write=None, remove=True),
            "rm -r /tmp/majula-a /tmp/majula-b",
        ),
        prepares=("transfers", "files", "config.share"),
        provides="a shared folder at each node, and the file `hello.txt`",
    )


def _learner() -> Lesson:
    return Lesson(
        "learner",
        "Read a Raft group at a learner",
        steps=(
            Step("At `b`, create a group in which only `b` votes.", _curl(GATEWAY_B, "raft.configure")),
            Step("At `b`, write a key.", _curl(GATEWAY_B, "raft.put")),
            Step("Make `a` a learner: it gets a copy of the group, but no vote.", _curl(GATEWAY_A, "raft.join")),
            Step("Read the key from the copy at `a`, which may be a moment behind.", _curl(GATEWAY_A, "raft.get", local=True)),
        ),
        undo=(_curl(GATEWAY_A, "raft.destroy"), _curl(GATEWAY_B, "raft.destroy")),
        prepares=("raft",),
        provides="the group `demo`, in which `b` votes and `a` learns",
    )


def _worker() -> Lesson:
    queue = {"stores": {"demo": {"name": "demo", "kind": "queue"}}}
    return Lesson(
        "worker",
        "Work on a job",
        steps=(
            Step("At `b`, create a queue.", _curl(GATEWAY_B, "config.change", change=queue, dry_run=None)),
            Step(
                "Look into it at `a`. A store serves all nodes; curl waits here until it has started.",
                _curl(GATEWAY_A, "stores.peek") + " --fail-with-body --retry 5 --retry-all-errors",
            ),
            Step("Add a job. The answer comes when it is on disk.", _curl(GATEWAY_A, "stores.append")),
            Step(
                "Fetch it. A worker repeats this request, which waits up to 20 s for a job; `messages` may be empty.",
                f'JOB=$({_curl(GATEWAY_A, "stores.fetch")}) && echo "$JOB"',
            ),
            Step("Take the job's receipt from that answer.", _take_text("RECEIPT", field="receipt", answer="JOB")),
            Step(
                "The job is yours for `ack_s`, 30 s. While it takes longer, renew that time, or another worker gets it.",
                _with_variable(_curl(GATEWAY_A, "stores.settle", how="working"), "RECEIPT"),
            ),
            Step(
                "Report that it is done. After a failure, send `retry` instead, with `error` and `delay_s`.",
                _with_variable(_curl(GATEWAY_A, "stores.settle"), "RECEIPT"),
            ),
            Step("The queue is empty again.", _curl(GATEWAY_A, "stores.peek")),
        ),
        undo=(_curl(GATEWAY_B, "stores.remove", delete=True, force=True),),
        prepares=("stores.append", "stores.fetch", "stores.settle", "stores.peek"),
        provides="the queue `demo` at `b`",
    )


def _lock() -> Lesson:
    group = "locks.lock.report"
    state = _curl(GATEWAY_A, "elections.status", group=group, wait_s=10)
    return Lesson(
        "lock",
        "Hold a lock",
        steps=(
            Step(
                "At `a`, create the Raft group `locks`. It decides who holds a lock.",
                _curl(GATEWAY_A, "raft.configure", group="locks", peers=["a"]),
            ),
            Step(
                "Ask for the lock `report`, which is the election group `GROUP.lock.NAME`, as in Python. Each program needs "
                "a `candidate` of its own. All give the same `base_overtime_ms`: after so long a silence, a holder loses it.",
                _curl(GATEWAY_A, "elections.join", group=group, backed_by="locks", base_overtime_ms=60_000),
            ),
            Step(
                "Wait for your turn. You hold the lock only if the last answer has the state `on_duty`.",
                f"""while LOCK=$({state}) && echo "$LOCK" | grep -qE '"state":"(busy|standby)"'; do :; done; echo "$LOCK\"""",
            ),
            Step(
                "Take the fencing token from that answer. The token of each later holder sorts higher.",
                _take_text("FENCE", field="token", answer="LOCK"),
            ),
            Step(
                "While you work, repeat this heartbeat. The lock lasts for `valid_s` from when you sent it. Stop the work "
                "if that time passes, or if the token changes.",
                _curl(GATEWAY_A, "elections.status", group=group),
            ),
            Step(
                "Release the lock. With the token, the next candidate gets it at once.",
                _with_variable(_curl(GATEWAY_A, "elections.leave", group=group, token="FENCE"), "FENCE"),  # noqa: S106 - a name
            ),
        ),
        undo=(_curl(GATEWAY_A, "raft.destroy", group="locks"),),
    )


def _take_text(variable: str, *, field: str, answer: str) -> str:
    """A command that sets a variable to a text in the JSON of the variable `answer`. It needs no jq."""
    return f"""{variable}=$(echo "${answer}" | grep -o '"{field}":"[^"]*' | head -n 1 | cut -d '"' -f 4)"""


def _with_variable(command: str, variable: str) -> str:
    """The command with the value of a shell variable in place of its name, which stands within single quotes."""
    return command.replace(variable, f"""'"${variable}"'""")
