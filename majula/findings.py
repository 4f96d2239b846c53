"""What can be wrong with a node. Each code is declared here once; docs/reference/findings.md is generated from this module.

A role returns all its findings from `MajulaActor.findings`, and `majula.telemetry.health.node_findings` makes the node's list.

    def findings(self) -> Iterator[Finding]:
        for proxy, error in self._outages():
            yield PROXY_DOWN(f"all targets of the proxy {proxy} are down: {error}", subject=proxy)

A finding describes the present. It ends by itself with its cause, and a single failure is not one.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from itertools import groupby
from typing import Final, Literal

from msgspec import Struct
from msgspec.structs import replace

from majula import roles

Level = Literal["problem", "warning"]

MAX_OF_A_CODE: Final = 20
"""Findings of one role with one code. They travel with each answer to the supervisor."""
_TEXT_CHARACTERS: Final = 2_000
_SHORTEST_SHARE: Final = 50  # a sentence that is cut shorter names nothing
_BETWEEN: Final = "; "


class Finding(Struct, frozen=True):
    """One thing that is wrong with a node.

    code: A stable code, for programs. Later versions add codes.
    text: A description, for people.
    level: The severity. A `problem` makes the node degraded, and a `warning` does not.
    role: The role that the finding concerns. `runner` stands for the machine, or for the node as a whole.
    subject: The proxy, tunnel, file or the like that the finding concerns, if the role has several.
    """

    code: str
    text: str
    level: Level
    role: str = ""
    subject: str = ""


class Code(Struct, frozen=True):
    """The declaration of a code. Call it to make a finding.

    announced: what all other nodes read in place of a text that may quote a file, and so a misplaced secret.
    """

    name: str
    level: Level
    meaning: str
    next_step: str
    announced: str = ""

    def __call__(self, text: str, *, subject: str = "", role: str = "") -> Finding:
        return Finding(self.name, text, self.level, role, subject)


CODES: Final[dict[str, Code]] = {}


def _declare(name: str, level: Level, meaning: str, next_step: str, *, announced: str = "") -> Code:
    CODES[name] = Code(name, level, meaning, next_step, announced)
    return CODES[name]


# --- the tree of roles

NODE_NOT_SERVING: Final = _declare(
    "node_not_serving",
    "problem",
    "The node starts, restarts its roles, or stops.",
    "Wait; if it lasts, read the node's log.",
)
ROLE_DOWN: Final = _declare(
    "role_down",
    "problem",
    "A role starts, stops, or waits for its restart.",
    "Wait; if it comes back, `majula events child.died` has the reason.",
)
ROLE_QUARANTINED: Final = _declare(
    "role_quarantined",
    "problem",
    "A role has died six times in 30 s, and is started again once a minute.",
    "See its last reason in `majula status`, and the log before that.",
)
ROLE_SILENT: Final = _declare(
    "role_silent",
    "problem",
    "A role has not answered its supervisor for 2.5 s, or a supervisor does not answer.",
    "It is replaced within seconds. If that repeats, look at the load of the machine.",
)

# --- the machine

DISK_FULL: Final = _declare(
    "disk_full",
    "problem",
    "A disk that the node writes to has no inode left, or less than 1 MiB and less than 1 % free.",
    "Free up space on that disk.",
)
DISK_NEARLY_FULL: Final = _declare(
    "disk_nearly_full",
    "warning",
    "A disk that the node writes to has less than 5 GiB and less than 10 % free, or less than 1 % of its inodes.",
    "Free up space on that disk, or lower `max_bytes` of stores.",
)
MEMORY_SHORT: Final = _declare(
    "memory_short",
    "problem",
    "In the last 10 s, the node was near its mark of memory, and has refused large bodies or ended stalled connections.",
    "`majula clients` lists the clients with their queues. If the load is normal, give the node more memory.",
)
MEMORY_FILLED: Final = _declare(
    "memory_filled",
    "problem",
    "Raft groups and retained values keep the node near its mark of memory, so that ending connections would not help.",
    "Give the node more memory, or delete keys or retained values and run `majula restart`.",
)
MEMORY_KILLED: Final = _declare(
    "memory_killed",
    "warning",
    "The kernel has killed a process of the node's control group for lack of memory. This is shown for an hour.",
    "Give the node more memory. If it shares the memory with other programs, name its part in `MAJULA_MEMORY_MIB`.",
)
DISK_STALLED: Final = _declare(
    "disk_stalled",
    "problem",
    "A look at the node's files or at its shared folders has not returned for 10 s.",
    "Look at the disk or the network mount; the system's log (on Linux `dmesg`) may say why.",
)
DATA_DIR_UNUSABLE: Final = _declare(
    "data_dir_unusable",
    "problem",
    "The data directory was deleted or unmounted, or the node cannot read or write it.",
    "Mount its disk for writing, or put it back from a backup and restart. A start without it makes a new, empty node.",
)
RUN_DIR_GONE: Final = _declare(
    "run_dir_gone",
    "problem",
    "The run directory or its control socket was deleted. Commands, local programs and roles cannot make new connections.",
    "Restart the node, and keep cleaners of temporary files away from `run_dir`.",
)
SHARE_GONE: Final = _declare(
    "share_gone",
    "problem",
    "A folder of `files` is missing or unreadable, was unmounted while the node ran, or is written to on a read-only disk.",
    "Mount or create the folder, or take it out of `files`.",
)
KEY_READABLE: Final = _declare(
    "key_readable",
    "problem",
    "Other users of the machine have access to a private key, or to a secret that `file:` names.",
    "Run the command that the finding names, and replace the key if somebody may have read it.",
)
FILE_DAMAGED: Final = _declare(
    "file_damaged",
    "problem",
    "A file of the data directory is damaged. Without a good copy, the next start may fail.",
    "Restore it as the text says, before the node restarts.",
    announced="a stored file is damaged: see `majula status` there",
)
FILE_LOST: Final = _declare(
    "file_lost",
    "problem",
    "A file with keys, certificates, tokens, removals or proxies has vanished, or that of a running Raft member.",
    "Put it back as the text says, or go on without it by `majula node accept-loss FILE`.",
    announced="a stored file is lost: see `majula status` there",
)
AUDIT_NOT_STORED: Final = _declare(
    "audit_not_stored",
    "problem",
    "Audit entries or revocations cannot be written to disk. They wait in memory, and a restart loses them.",
    "Free up space in the data directory, or repair its disk, before the node restarts.",
)
REVOCATIONS: Final = "revocations"
"""The subject of that finding while more than entries of the audit wait."""
LISTENER_CLOSED: Final = _declare(
    "listener_closed",
    "problem",
    "The node runs without a listener: its port is taken or forbidden, or its address, its certificate or nginx is missing.",
    "Remove the cause that the text names, and the node opens the listener within seconds. Or give it another address.",
)
GATEWAY_OVERLOADED: Final = _declare(
    "gateway_overloaded",
    "problem",
    "A gateway refuses new clients and requests, because it is above `limits.loop_lag_ms` or `limits.memory_bytes`.",
    "Lower the load, or raise that limit. `majula clients` lists the clients with their rates and queues.",
)
GATEWAY_FULL: Final = _declare(
    "gateway_full",
    "problem",
    "A gateway refuses new clients and requests, because it has reached `limits.connections` or lacks file descriptors.",
    "Raise the limit that the text names, or add a gateway. Commands on the node's machine still work, such as `majula clients`.",
)
PROVIDER_HELD_BACK: Final = _declare(
    "provider_held_back",
    "warning",
    "For ten seconds or more, a provider of this node has failed its calls or has been silent. Other providers get its calls.",
    "Read the log of that program, and repair or restart it. This ends with its next success, or 30 s after the last call.",
)
NEXT_START_FAILS: Final = _declare(
    "next_start_fails",
    "problem",
    "The node's Python or its packages were replaced or removed. The node runs on, but cannot start again.",
    "Before the next reboot, uninstall Majula with its tool and install it again; leave the node running. If the installation "
    "has another path now, run `majula up --service`, or `majula restart` for a node without a service.",
)
VERSION_OUTDATED: Final = _declare(
    "version_outdated",
    "warning",
    "Another version or build of Majula was installed after the node had started.",
    "Restart the node.",
)

# --- configuration

CONFIG_REFUSED: Final = _declare(
    "config_refused",
    "problem",
    "The configuration file has an error, so its edits, denials included, are not in force. The node keeps its last revision. "
    "A node of `majula up` or `join` also boots with that; the next start of another node fails.",
    "Correct the file; `majula config check FILE` tests it. The newest file in `config/` of the data directory has its last "
    "text, after a first line.",
    announced="its configuration file was refused: see `majula status` there",
)
RESTART_NEEDED: Final = _declare(
    "restart_needed",
    "warning",
    "Changed settings apply only after a restart.",
    "Restart the node, or take the change back.",
)
ISSUER_NO_KEY: Final = _declare(
    "issuer_no_key",
    "problem",
    "The key file of an entry of `token_issuers` was missing or unusable when the node last read it, so its users are refused.",
    "`majula config show` names the file. Put a valid key there, or remove the entry.",
)
KEY_UNUSABLE: Final = _declare(
    "key_unusable",
    "problem",
    "The file of an issuer's key or a declared token's secret cannot be used. The entry keeps its former one while the node "
    "runs; a token without one admits nobody.",
    "Repair the file before the next start, and the node reads it within seconds. Or remove the entry.",
)
TOKENS_FULL: Final = _declare(
    "tokens_full",
    "problem",
    "The node stores 10,000 active tokens, and refuses to create another one, also for `majula console`.",
    "Revoke unused ones: `majula token list`, then `majula token revoke ID`. Give the users of a web application signed tokens "
    "(`token_issuers`), which are not stored.",
)
RETAINED_FULL: Final = _declare(
    "retained_full",
    "warning",
    "The retained values are at their limit. The last refused value, one of another node, or one of the usual size does not fit.",
    "Remove retained values by publishing empty ones, or raise `limits.retained_bytes`. Then publish the refused values again.",
)
RETAINED_NOT_SAVED: Final = _declare(
    "retained_not_saved",
    "problem",
    "The file of the retained values cannot be read or written. They work, but a restart would lose their changes.",
    "Remove the cause that the text names, such as a full disk. The node tries to write every 5 s.",
)
RETAINED_FILE_DAMAGED: Final = _declare(
    "retained_file_damaged",
    "warning",
    "The node has found the file of its retained values damaged. It has taken the readable values, and set the file aside.",
    "Publish the values again, unless other nodes have them. Then delete `retained.sqlite3.damaged` in the data directory.",
)
RETAINED_NOT_SEALED: Final = _declare(
    "retained_not_sealed",
    "warning",
    "`mesh.remote_policy` keeps retained values from some nodes, but all can read them: a node that may is older than 0.3.0.",
    "Update the named nodes.",
)

# --- identity and links

CERTIFICATE_NOT_RENEWED: Final = _declare(
    "certificate_not_renewed",
    "problem",
    "The node's certificate is due and its renewal fails, or it has expired.",
    "Make the authority reachable, and compare the clocks of both machines.",
)
CLOCK_DIFFERS: Final = _declare(
    "clock_differs",
    "warning",
    "The clock of a node with a certificate is not set, or is over five minutes behind a peer's or off the authority's.",
    "Compare `date` on both machines and set the wrong clock, best by NTP.",
)
MEMBERS_NOT_RENEWING: Final = _declare(
    "members_not_renewing",
    "warning",
    "The authority reports that the certificates of members end soon, and that they have not asked for new ones.",
    "Start or upgrade those machines, or remove them by `majula nodes remove`.",
)
ADDRESS_NOT_FOLLOWED: Final = _declare(
    "address_not_followed",
    "warning",
    "The public node has announced a new address, and this node still uses a former one.",
    "Remove the cause in the text; `majula up --public` at the public node asks all members again.",
)
REMOVALS_NOT_STORED: Final = _declare(
    "removals_not_stored",
    "problem",
    "The removal of a node is enforced, but cannot be written to disk.",
    "Free up space in the data directory before the node restarts.",
)
DUPLICATE_KEY: Final = _declare(
    "duplicate_key",
    "problem",
    "Another machine runs with the name and the key of this node, as after the copy of a disk. The text says which one is "
    "refused. It ends 20 s after the last refusal.",
    "Stop the copy, move its data directory away, and let it join under a name of its own. Of two authorities, only stop the "
    "one that was replaced.",
)
NO_LINK: Final = _declare(
    "no_link",
    "problem",
    "The node dials others by a client channel or by `mesh.peers`, and has had no link that works for 5 s.",
    "Start the other node and open its port, or repair DNS; `majula links` says why each attempt fails.",
)
LINK_NOT_METERED: Final = _declare(
    "link_not_metered",
    "warning",
    "The node has `mesh.metered`, but a neighbour is too old to save data on their link.",
    "Upgrade that neighbour. If it is not the server, `mesh.auto_connect: none` there keeps it from linking to this node.",
)
SIGNALING_UNREACHABLE: Final = _declare(
    "signaling_unreachable",
    "problem",
    "The node is not registered at its signaling server, so it finds peers behind NATs only at their last direct addresses.",
    "Check that the server runs, its port is open and DNS resolves its name; `majula netcheck` tests the way.",
)
SERVER_AWAY: Final = _declare(
    "server_away",
    "warning",
    "The mesh has several servers, and has had no path to one of them for 5 s.",
    "Start that machine. If it is gone, restore the authority from its backup; take another off by `majula servers remove`.",
)
SERVER_UNREACHABLE: Final = _declare(
    "server_unreachable",
    "warning",
    "One of several servers runs, but is no longer public, or this node does not reach its signaling server.",
    "Open its ports, or run `majula servers remove`. A network that lets only port 443 out needs `majula proxies enable` at "
    "that server.",
)
NAME_NOT_RESOLVED: Final = _declare(
    "name_not_resolved",
    "warning",
    "DNS does not resolve the name of a server, so the node reaches it at its last address, and would lose it if it moved.",
    "Repair the name servers of this machine, or the DNS record of the name.",
)
SERVER_REPLACED: Final = _declare(
    "server_replaced",
    "warning",
    "The node is connected to a server at an address that the server's name has left. If that is a replaced machine that runs "
    "again, the mesh is split.",
    "Run `majula down --disable` on the former machine. If both addresses lead to one machine, run `majula restart` here.",
)
MEMBER_DUPLICATED: Final = _declare(
    "member_duplicated",
    "warning",
    "Two other machines use one name and key. This node has refused the second one, or is the authority.",
    "Stop the copy, move its data directory away, and let it join under a name of its own. Do not remove the name. Of two "
    "authorities, only stop the one that was replaced.",
)

# --- tunnels, files, proxies

TUNNEL_FAILING: Final = _declare(
    "tunnel_failing",
    "problem",
    "Connections through a tunnel have failed for 3 s, or another node does not listen for it.",
    "Start the service, and check that its node exposes it; `majula tunnels list` has the details.",
)
TRANSFER_WAITING: Final = _declare(
    "transfer_waiting",
    "problem",
    "A file transfer waits for space on a disk.",
    "Free up space at its target, or cancel it.",
)
NGINX_FAILING: Final = _declare(
    "nginx_failing",
    "problem",
    "nginx is missing, does not start, or refuses its configuration.",
    "Install nginx, or remove the cause that the text names.",
)
NGINX_OUTDATED: Final = _declare(
    "nginx_outdated",
    "problem",
    "nginx or one of its libraries was replaced or removed, and the installed one fails its test. The former program serves on, "
    "without the update. After a restart the sites would be down.",
    "Repair the installation of nginx, and the node hands over to it within seconds.",
)
NGINX_AS_ROOT: Final = _declare(
    "nginx_as_root",
    "warning",
    "The node runs as root, and so do the workers of nginx, which read the requests of strangers.",
    'Run the node as another user: see "Without root" in docs/reference/proxies.md.',
)
ACCESS_LOG_FAILING: Final = _declare(
    "access_log_failing",
    "warning",
    "A file of the access log cannot be written. Visitors are served, but fail2ban does not see them.",
    "Let the node's user write to `access_log.dir`, or free space on its disk.",
)
PROXY_DOWN: Final = _declare(
    "proxy_down",
    "problem",
    "All targets of a proxy fail their checks, so its visitors get 502.",
    "Start the service; `majula proxies list` shows each target.",
)
PROXY_WITHOUT_HTTPS: Final = _declare(
    "proxy_without_https",
    "warning",
    "A proxy leads to a gateway by plain HTTP, so the gateway refuses its visitors from other machines.",
    "Give the host a certificate, as by `majula proxies enable --acme EMAIL`. In an encrypted network, set `insecure: true`.",
)
PROXY_AUTHORITIES_UNUSABLE: Final = _declare(
    "proxy_authorities_unusable",
    "problem",
    "The authorities that verify https targets cannot be read.",
    "Correct `proxy.ca_file`, or install the system's certificates.",
)
PROXY_CERTIFICATE_EXPIRING: Final = _declare(
    "proxy_certificate_expiring",
    "problem",
    "The certificate of a published host ends soon, or has ended.",
    "Replace its files; the node reads them by itself. For an automatic one, the text says when the next order is.",
)
PROXY_CERTIFICATE_FAILING: Final = _declare(
    "proxy_certificate_failing",
    "problem",
    "A certificate for proxies cannot be used, or its order fails.",
    "Remove the cause that the text names; `majula proxies certificates` lists them all.",
)

# --- Raft groups

RAFT_NOT_WORKING: Final = _declare(
    "raft_not_working",
    "problem",
    "A member of a Raft group lacks its majority, its copy or its disk, or has stopped for another group of its name.",
    "Do what the text says; `majula raft status GROUP` shows all members.",
)
READING: Final = "reading"
"""The subject of `raft_not_working` while a member reads its file at its start."""
RAFT_NO_LEADER: Final = _declare(
    "raft_no_leader",
    "problem",
    "A Raft group is electing a leader.",
    "Wait; if it lasts, look at the links between its members.",
)
RAFT_FULL: Final = _declare(
    "raft_full",
    "problem",
    "A Raft group has no space for another key of its usual size, or has just refused a write.",
    "Delete keys, or raise `limit_bytes` at each member.",
)
RAFT_NEARLY_FULL: Final = _declare(
    "raft_nearly_full",
    "warning",
    "A Raft group has used 90 % of its `limit_bytes`, and still takes writes.",
    "Delete keys, or raise `limit_bytes` at each member.",
)
RAFT_MEMBERS_MISSING: Final = _declare(
    "raft_members_missing",
    "warning",
    "A member of a Raft group does not reach other voters, or they belong to another group of its name.",
    "Start those nodes, see that they have a group of this name, or replace them by `majula raft members`.",
)
RAFT_BOTTLENECK: Final = _declare(
    "raft_bottleneck",
    "warning",
    "The loss of one machine would stop a Raft group, because its voters reach each other only through it or its relay.",
    "Link the voters directly: add channels between them, or let UDP pass if `majula links` shows their links as relayed.",
)
RAFT_SPLIT: Final = _declare(
    "raft_split",
    "problem",
    "Two Raft groups of one name serve clients, so each lock can be held twice.",
    "Take the wrong one down by `majula raft destroy GROUP --node NODE`.",
)
RAFT_OTHER_GROUP: Final = _declare(
    "raft_other_group",
    "warning",
    "Two Raft groups have one name. One of them has no leader, or the other has no rights for the group at this node.",
    "Take the wrong one down by `majula raft destroy GROUP --node NODE`.",
)
RAFT_PEERS_BEHIND: Final = _declare(
    "raft_peers_behind",
    "warning",
    "`peers` in the configuration differs from the voters of the group.",
    "Run the command that the text names.",
)

# --- elections

ELECTION_NO_HOLDER: Final = _declare(
    "election_no_holder",
    "problem",
    "An election group has had candidates at this node and no holder for 10 s, beyond the waits that its timeout asks for.",
    "Remove the cause that the text names, such as a wrong `backed_by`; `majula elect status GROUP` lists the candidates.",
)

# --- stores and NATS

STORE_UNAVAILABLE: Final = _declare(
    "store_unavailable",
    "problem",
    "A store cannot use its file or stream, or is not offered to clients.",
    "Remove the cause that the text names.",
)
STORE_CONFLICT: Final = _declare(
    "store_conflict",
    "problem",
    "Another node offers a different store with the same name.",
    "Run `majula store remove NAME` at all nodes but one, or make the store `local` there to keep reading its messages.",
)
STORE_FAILING: Final = _declare(
    "store_failing",
    "problem",
    "All appends to a store, or all fetches of a consumer, have failed for 3 s. It ends with a success, or after two minutes. "
    "Or a schedule cannot add its job, or waits until the clock is set.",
    "Remove the cause that the engine names in the text.",
)
STORE_LOSS: Final = _declare(
    "store_loss",
    "problem",
    "The file or stream of a store has vanished, its stream has gone back, or a backup has found its file damaged.",
    "Stop the node and put a backup in the file's place; or append the messages again, and run `majula store accept-loss NAME`.",
)
MESSAGES_HIDDEN: Final = _declare(
    "messages_hidden",
    "problem",
    "A store has changed its `engine`, and messages wait in the former one.",
    "Set the former engine and consume them, or give them up by `majula store accept-loss NAME`.",
)
QUEUE_FULL: Final = _declare(
    "queue_full",
    "problem",
    "A queue has no space for another message of its usual size, or has just refused one.",
    "Start or add workers, or raise `max_bytes`.",
)
CONSUMER_STALLED: Final = _declare(
    "consumer_stalled",
    "problem",
    "A consumer is at its limit of unfinished messages, usually 1,000, and for 5 s has got none of those that wait behind them.",
    "Find out why its handlers fail or hang. On JetStream, also shorten the delay of retries, or raise `max_ack_pending`.",
)
UNREAD_DELETED: Final = _declare(
    "unread_deleted",
    "problem",
    "A store has deleted messages for their size or age before they were consumed. It ends ten minutes after the last loss.",
    "Start the consumer or forget it, or raise `max_bytes` or `max_age_s`.",
)
NEW_JOBS_STARVED: Final = _declare(
    "new_jobs_starved",
    "warning",
    "For five minutes, a queue on JetStream has delivered retries, and none of the new jobs that wait.",
    "Lengthen the pauses of retries, add workers, or give such jobs a queue of their own.",
)
QUEUE_UNATTENDED: Final = _declare(
    "queue_unattended",
    "warning",
    "Jobs of a queue have been due for five minutes, in which no worker has fetched, settled or held one.",
    "Start a worker. If workers run, read their logs and restart them; `processes=True` can end a handler that hangs.",
)
WORKER_HELD_BACK: Final = _declare(
    "worker_held_back",
    "warning",
    "For ten seconds or more, a worker has failed or crashed on all its jobs, three different ones at least, while another one "
    "has not. The store holds it back.",
    "Read the log of that worker, and repair or stop it. This ends with its next success, or two minutes after a failure.",
)
DEAD_LETTERS: Final = _declare(
    "dead_letters",
    "warning",
    "Jobs have failed for good, and wait in the store `NAME-dead`.",
    "Fix the cause of their errors, then retry them. Or purge or consume them.",
)
DEAD_LETTERS_WAITING: Final = _declare(
    "dead_letters_waiting",
    "problem",
    "Messages beyond their attempts cannot be moved to the store of dead letters.",
    "Consume the store `NAME-dead`, or raise its `max_bytes`.",
)
CAPTURE_LOSING: Final = _declare(
    "capture_losing",
    "problem",
    "Publications that a store captures are lost, or were within the last minute.",
    "Remove the cause that the text names, or append with confirmation instead.",
)
CAPTURE_GAP: Final = _declare(
    "capture_gap",
    "warning",
    "A loss between nodes was reported within the last minute. Its topics are not known, so a store may lack publications.",
    "See `majula events 'link.*'`. If no message may be missing, append to a store that forwards instead.",
)
FORWARD_FAILING: Final = _declare(
    "forward_failing",
    "problem",
    "A store cannot forward its messages, and keeps them. An outage of a store of the mesh counts after five minutes.",
    "Remove the cause that the text names. Check the link or the NATS server, and that a node offers the target as a store.",
)
BRIDGE_FAILING: Final = _declare(
    "bridge_failing",
    "problem",
    "The bridge has no connection to NATS or to its node, or the server forbids a subject.",
    "Check the NATS server and the permissions of this site's user; `majula nats` has the details.",
)


def other_version(running: str, installed: str) -> Finding:
    """The node makes this finding, and so does the command for a node that is too old for that."""
    return VERSION_OUTDATED(f"the node runs version {running}, but {installed} is installed: restart the node", role=roles.RUNNER)


def of_role(role: str, found: Iterable[Finding]) -> tuple[Finding, ...]:
    """The findings of one role as they travel: with its name, and bounded in number and length.

    A finding that names a role keeps it. If several roles report the same one for `runner`, the node lists it once.
    """
    kept: list[Finding] = []
    for _, group in groupby(sorted(dict.fromkeys(found), key=rank), key=lambda one: one.code):
        same = list(group)
        kept += same[:MAX_OF_A_CODE]
        if more := same[MAX_OF_A_CODE:]:
            kept.append(replace(more[0], text=f"{len(more)} more with the code {more[0].code}", subject=""))
    return tuple(
        replace(one, role=one.role or role, text=_cut(_encodable(one.text), _TEXT_CHARACTERS), subject=_encodable(one.subject))
        for one in kept
    )


_PLACES: Final = {name: place for place, name in enumerate(CODES)}


def rank(finding: Finding) -> tuple[bool, int]:
    """A key for sorting: problems first, and causes such as a role that is down or a full disk before what follows from them."""
    return finding.level != "problem", _PLACES[finding.code]


def sentence(finding: Finding) -> str:
    """The text, beginning with the role that it concerns."""
    # The text is read only for display, so that the sentence does not name the role twice.
    if finding.role in ("", roles.RUNNER) or finding.text.startswith(f"{finding.role} "):
        return finding.text
    return f"{finding.role}: {finding.text}"


def sentences(found: Iterable[Finding], level: Level) -> tuple[str, ...]:
    """The sentences for the findings with this level."""
    return tuple(sentence(one) for one in found if one.level == level)


def joined(texts: Sequence[str], limit: int | None = None) -> str:
    """The texts as one line. limit: characters that they share, so that a long one hides no other."""
    whole = _BETWEEN.join(texts)
    if limit is None or len(whole) <= limit:
        return whole
    shown = list(texts[: max(1, limit // _SHORTEST_SHARE - 1)])
    more = [f"and {len(texts) - len(shown)} more"] if len(texts) > len(shown) else []
    left = limit - len(_BETWEEN.join([""] * len(shown) + more))
    for taken, at in enumerate(sorted(range(len(shown)), key=lambda at: len(shown[at]))):
        shown[at] = _cut(shown[at], left // (len(shown) - taken))
        left -= len(shown[at])
    return _BETWEEN.join(shown + more)


def announcement(found: Iterable[Finding], limit: int) -> str:
    """The problems as every node of the mesh may read them, within `limit` characters. One of each code comes first."""
    problems = [one for one in found if one.level == "problem"]
    first = {one.code: one for one in reversed(problems)}
    texts = (CODES[one.code].announced or sentence(one) for one in sorted(problems, key=lambda one: one is not first[one.code]))
    return joined(list(dict.fromkeys(texts)), limit)


def condition(state: str, found: Iterable[Finding]) -> str:
    """The word by which the status sums a node up: `degraded` with a problem, else its state.

    A node that starts or stops keeps that word. So does one that is `recovering`, while the restart is its only problem.
    """
    problems = {one.code for one in found if one.level == "problem"}
    if state == "recovering":
        problems -= {ROLE_DOWN.name, NODE_NOT_SERVING.name}
    return "degraded" if problems and state in ("serving", "recovering") else state


def _cut(text: str, limit: int) -> str:
    return text if len(text) <= limit else f"{text[: limit - 1]}…"


def _encodable(text: str) -> str:
    """The name of a file may have bytes that are not UTF-8."""
    return text.encode(errors="backslashreplace").decode()
