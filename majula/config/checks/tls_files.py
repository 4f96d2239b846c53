"""Certificate files that a node accepts although it cannot use them yet. Every function blocks."""

from __future__ import annotations

from collections.abc import Callable

from majula.config.files import read_unless_pipe
from majula.config.schema.node import NodeConfig
from majula.config.schema.proxy import ProxyOptions


def unusable_proxy_files(proxy: ProxyOptions) -> dict[str, str]:
    """Why the proxy cannot use a file, by the path of its key in the configuration."""
    reasons = {"proxy.ca_file": _why_unusable(proxy.ca_file)}
    if proxy.acme is not None:
        reasons["proxy.acme.ca_file"] = _why_unusable(proxy.acme.ca_file)
    no_address = "" if proxy.https else "the node has no address for HTTPS: set proxy.https"
    for position, entry in enumerate(proxy.certificates):
        reasons[f"proxy.certificates[{position}]"] = _why_unusable(entry.cert_file, entry.key_file) or no_address
    return {key: reason for key, reason in reasons.items() if reason}


def unusable_client_files(config: NodeConfig, certificate: Callable[[str, str], str]) -> dict[str, str]:
    """As `unusable_proxy_files`, for the connections to NATS and the signaling server. certificate: see `check.Certificate`."""
    reasons = {}
    if config.signaling_server.enabled:
        reasons["signaling_server.ca_file"] = _why_unusable(config.signaling_server.ca_file)
    if config.nats is not None:
        reasons["nats.ca_file"] = _why_unusable(config.nats.ca_file)
        if config.nats.cert_file:
            reasons["nats.cert_file"] = reasons["nats.key_file"] = certificate(config.nats.cert_file, config.nats.key_file)
    return {key: reason for key, reason in reasons.items() if reason}


def not_in_force(reasons: dict[str, str]) -> tuple[str, ...]:
    """The warnings for these keys."""
    return tuple(f"{key} is not in force: {reason}" for key, reason in reasons.items())


def _why_unusable(cert_file: str, key_file: str = "") -> str:
    """The defect of a certificate with its key, or without `key_file` of a file of authorities; empty: there is none."""
    if not cert_file:
        return ""
    from majula.proxy.certificates import read_certificate, read_chain  # noqa: PLC0415 - cryptography takes 9 MB

    try:
        chain = read_unless_pipe(cert_file)
        if key_file:
            read_certificate(chain, read_unless_pipe(key_file))
        else:
            read_chain(chain)
    except OSError as error:
        return f"{error.filename or cert_file} cannot be read: {error.strerror}"
    except ValueError as error:
        return f"{cert_file}: {error}"
    return ""
