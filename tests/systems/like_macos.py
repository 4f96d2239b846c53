"""Make a Python on Linux look to Majula like one on macOS. The script `macos` runs `install` at the start of every Python.

Majula and its tests see `sys.platform == "darwin"`; libraries go on using Linux. What macOS lacks is removed. What it has instead
is translated, by the numbers of its headers. This shows that no code of the main path needs Linux. Of the way in which the
kernel of macOS behaves, it has three habits, taken from the source of XNU:

- A UDP socket that has sent with IP_PKTINFO is bound to 0.0.0.0 (`udp_output`). Here only `getsockname` says so.
- `accept` returns no address for an IPv6 connection that was reset (`tcp6_usr_accept`).
- Once both directions of a connection have ended, `getpeername` raises EINVAL. So does `setsockopt`, unless the socket or its
  listener has SO_NP_EXTENSIONS (`sosetoptlock`, `sonewconn_internal`).

They apply to calls from Python, also those of asyncio and aiohttp, but not to those that libuv makes in C.

Python cannot open files yet when `install` runs, so modules are imported late, and changed as they are imported.
"""

# ruff: noqa: PLC0415

import sys

from .linux_only import is_linux_only

PROCFS = "/sys/proc"
MAX_SOCKET_PATH = 103

LACKING = {
    "posix": """
        pidfd_open P_PIDFD waitid memfd_create MFD_CLOEXEC MFD_ALLOW_SEALING eventfd O_PATH O_TMPFILE O_DIRECT O_NOATIME
        posix_fallocate posix_fadvise fdatasync pipe2 getxattr setxattr listxattr removexattr splice copy_file_range getrandom
        sched_getaffinity sched_setaffinity sched_setscheduler getresuid getresgid setresuid setresgid unshare setns""",
    "time": "CLOCK_BOOTTIME CLOCK_TAI pthread_getcpuclockid",
    "_signal": "pidfd_send_signal sigwaitinfo sigtimedwait SIGRTMIN SIGRTMAX SIGPWR SIGPOLL",
    "_socket": """
        SO_PEERCRED SO_PASSCRED SCM_CREDENTIALS SO_DOMAIN SO_PROTOCOL SO_MARK SO_PRIORITY SO_BINDTODEVICE
        TCP_INFO TCP_USER_TIMEOUT TCP_KEEPIDLE TCP_CORK TCP_QUICKACK TCP_CONGESTION TCP_DEFER_ACCEPT MSG_MORE MSG_ERRQUEUE
        SOCK_NONBLOCK SOCK_CLOEXEC MSG_CMSG_CLOEXEC AF_NETLINK IP_PKTINFO IP_TRANSPARENT IP_BIND_ADDRESS_NO_PORT""",
    "select": "epoll POLLRDHUP",
    "fcntl": "F_GETPIPE_SZ F_SETPIPE_SZ F_ADD_SEALS F_GET_SEALS F_SETLEASE F_NOTIFY FICLONE",
    "resource": "prlimit RUSAGE_THREAD",
}
"""By the module of C that has them on Linux."""

LACKING_IN_LIBC = {"prctl", "syscall", "malloc_trim", "mallopt", "memfd_create", "renameat2", "fallocate", "syncfs", "unshare"}
LACKING_IN_PROCESS = ("cpu_affinity", "cpu_num", "io_counters", "ionice", "memory_maps", "rlimit")

SOL_LOCAL, LOCAL_PEERCRED, LOCAL_PEERPID = 0, 1, 2
SOL_SOCKET, SO_NWRITE = 1, 0x1024  # Python gives the first its number on Linux
IPPROTO_IP, IP_PKTINFO, LINUX_IP_PKTINFO = 0, 26, 8
IPPROTO_TCP, TCP_KEEPALIVE, LINUX_TCP_KEEPIDLE = 6, 0x10, 4
LINUX_SO_PEERCRED, LINUX_TIOCOUTQ = 17, 0x5411
SO_NP_EXTENSIONS, SONPX_SETOPTSHUT = 0x1083, 1
LINUX_POLLRDHUP = 0x2000
F_FULLFSYNC = 51


class Sys(type(sys)):
    """The module `sys`, whose `platform` depends on who asks."""

    @property
    def platform(self):
        asker = sys._getframe(1).f_globals.get("__name__", "")
        actual = vars(self)["platform"]
        return "darwin" if actual == "linux" and asker.partition(".")[0] in ("majula", "tests", "__main__") else actual

    @platform.setter
    def platform(self, value):
        vars(self)["platform"] = value

    def __getattr__(self, name):
        """Without this method, Python would skip the property in a line that runs often."""
        raise AttributeError(f"module 'sys' has no attribute {name!r}")


def change_time(time):
    time.CLOCK_UPTIME_RAW = time.CLOCK_MONOTONIC_RAW


def change_fcntl(module):
    actual = module.fcntl

    def fcntl(file, command, *arguments):
        if command == F_FULLFSYNC:
            return sys.modules["posix"].fsync(file) or 0
        return actual(file, command, *arguments)

    module.F_FULLFSYNC, module.fcntl = F_FULLFSYNC, fcntl


def change_socket(module):
    import fcntl
    import os
    import struct

    actual = module.socket.__base__

    def check_path(sock, address):
        if sock.family == module.AF_UNIX:
            path = os.fsencode(address)
            if len(path) > MAX_SOCKET_PATH:
                raise OSError("AF_UNIX path too long")
            if path[:1] in (b"", b"\0"):
                raise FileNotFoundError(2, "macOS has no abstract sockets")
        return address

    def getsockopt(sock, level, option, *size):
        if sock.family == module.AF_UNIX and level == SOL_LOCAL:
            pid, uid, gid = struct.unpack("3i", actual.getsockopt(sock, SOL_SOCKET, LINUX_SO_PEERCRED, 12))
            value = {LOCAL_PEERCRED: struct.pack("IIh16I", 0, uid, 1, gid, *[0] * 15), LOCAL_PEERPID: struct.pack("i", pid)}[
                option
            ]
        elif (level, option) == (SOL_SOCKET, SO_NWRITE):
            value = fcntl.ioctl(sock, LINUX_TIOCOUTQ, bytes(4))
        else:
            return actual.getsockopt(sock, *on_linux(level, option), *size)
        return value[: size[0]] if size else struct.unpack_from("i", value)[0]

    def on_linux(level, option):
        others = {(IPPROTO_IP, IP_PKTINFO): LINUX_IP_PKTINFO, (IPPROTO_TCP, TCP_KEEPALIVE): LINUX_TCP_KEEPIDLE}
        return level, others.get((level, option), option)

    def sendmsg(sock, buffers, ancillary=(), *rest):
        return actual.sendmsg(sock, buffers, [(*on_linux(level, kind), data) for level, kind, data in ancillary], *rest)

    def receiving(receive):
        def translated(sock, *arguments):
            data, ancillary, *rest = receive(sock, *arguments)
            kinds = {(IPPROTO_IP, LINUX_IP_PKTINFO): IP_PKTINFO}
            return data, [(level, kinds.get((level, kind), kind), value) for level, kind, value in ancillary], *rest

        return translated

    module.LOCAL_PEERCRED, module.TCP_KEEPALIVE = LOCAL_PEERCRED, TCP_KEEPALIVE
    module.socket.bind = lambda sock, address: actual.bind(sock, check_path(sock, address))
    module.socket.connect = lambda sock, address: actual.connect(sock, check_path(sock, address))
    module.socket.getsockopt = getsockopt
    module.socket.setsockopt = lambda sock, level, option, *value: actual.setsockopt(sock, *on_linux(level, option), *value)
    module.socket.sendmsg = sendmsg
    module.socket.recvmsg = receiving(actual.recvmsg)
    module.socket.recvmsg_into = receiving(actual.recvmsg_into)
    forget_bound_addresses(module)
    refuse_ended_connections(module)


def forget_bound_addresses(module):
    import os

    send, name_of = module.socket.sendmsg, module.socket.getsockname
    unbound = set()  # inodes, which the copies of a socket share

    def sendmsg(sock, buffers, ancillary=(), *rest):
        # The first eight bytes are the interface and the source.
        if any((level, kind) == (IPPROTO_IP, IP_PKTINFO) and any(data[:8]) for level, kind, data in ancillary):
            unbound.add(os.fstat(sock.fileno()).st_ino)
        return send(sock, buffers, ancillary, *rest)

    def getsockname(sock):
        name = name_of(sock)
        return ("0.0.0.0", name[1]) if os.fstat(sock.fileno()).st_ino in unbound else name

    module.socket.sendmsg, module.socket.getsockname = sendmsg, getsockname


def refuse_ended_connections(module):
    import errno
    import os
    import select
    import struct

    take, set_option, peer_of = module.socket.accept, module.socket.setsockopt, module.socket.getpeername
    # SO_BROADCAST stands in for SO_NP_EXTENSIONS: it means nothing to TCP, and is inherited also if libuv accepts.
    # A Unix connection does not inherit it, but has the path of its listener.
    extended_paths = set()

    def has_ended(sock):
        if sock.fileno() < 0:
            return False
        both, poll = select.POLLHUP | LINUX_POLLRDHUP, select.poll()
        poll.register(sock, both)
        return any(events & both == both for _, events in poll.poll(0))

    def accept(sock):
        connection, address = take(sock)
        return connection, None if sock.family == module.AF_INET6 and has_ended(connection) else address

    def getpeername(sock):
        if has_ended(sock):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        return peer_of(sock)

    def setsockopt(sock, level, option, *value):
        if has_ended(sock) and not (sock.getsockopt(SOL_SOCKET, module.SO_BROADCAST) or sock.getsockname() in extended_paths):
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL))
        if (level, option) != (SOL_SOCKET, SO_NP_EXTENSIONS):
            set_option(sock, level, option, *value)
        elif struct.unpack("II", *value) == (SONPX_SETOPTSHUT, SONPX_SETOPTSHUT):
            set_option(sock, SOL_SOCKET, module.SO_BROADCAST, 1)
            if sock.family == module.AF_UNIX and (path := sock.getsockname()):
                extended_paths.add(path)

    module.socket.accept, module.socket.getpeername, module.socket.setsockopt = accept, getpeername, setsockopt


def change_ctypes(ctypes):
    actual = ctypes.CDLL.__getitem__

    def function(library, name):
        if name in LACKING_IN_LIBC:
            raise AttributeError(f"dlsym({name}): symbol not found")
        return actual(library, name)

    ctypes.CDLL.__getitem__ = function


def change_psutil(psutil):
    """Its reading of the hidden /proc stands in for the calls that it makes on macOS."""
    from collections import namedtuple

    psutil.PROCFS_PATH = PROCFS
    for name in LACKING_IN_PROCESS:
        if name in vars(psutil.Process):
            delattr(psutil.Process, name)
    memory = namedtuple("pfullmem", "rss vms pfaults pageins uss")

    def memory_full_info(process):
        known = process.memory_info()
        return memory(known.rss, known.vms, 0, 0, known.rss - known.shared)

    psutil.Process.memory_full_info = memory_full_info


CHANGES = {"time": change_time, "fcntl": change_fcntl, "socket": change_socket, "ctypes": change_ctypes, "psutil": change_psutil}


def change(module):
    for name in LACKING.get(module.__name__, "").split():
        vars(module).pop(name, None)
    if module.__name__ in CHANGES:
        CHANGES[module.__name__](module)


class Finder:
    """Finds a module by the other finders, and changes it after it has run. It refuses Majula's modules for Linux."""

    def find_spec(self, name, path=None, target=None):
        if is_linux_only(name):
            raise ImportError(f"{name} runs only on Linux (tests/systems/linux_only.py)")
        if name not in LACKING and name not in CHANGES:
            return None
        specs = (finder.find_spec(name, path, target) for finder in sys.meta_path if finder is not self)
        spec = next(filter(None, specs), None)
        if spec is not None:
            spec.loader = Loader(spec.loader)
        return spec


class Loader:
    def __init__(self, actual):
        self._actual = actual

    def __getattr__(self, name):
        return getattr(self._actual, name)

    def exec_module(self, module):
        self._actual.exec_module(module)
        change(module)


def install():
    sys.__class__ = Sys
    sys.meta_path.insert(0, Finder())
    for name in {*LACKING, *CHANGES} & set(sys.modules):
        change(sys.modules[name])
