"""The modules that run only on Linux. mypy ignores their errors for other systems, and nothing there may import them."""

_BELOW = {
    "actorsystem": "forked thespian.base thespian.managers thespian.transport",
    "actors": "proxy",
    "runner": "forked_node forked_tree log_relay socket_passing",
    "system": "linux",
}
LINUX_ONLY = tuple(f"majula.{package}.{module}" for package, modules in _BELOW.items() for module in modules.split())
"""With all modules below them."""


def is_linux_only(module: str) -> bool:
    return any(module == listed or module.startswith(f"{listed}.") for listed in LINUX_ONLY)
