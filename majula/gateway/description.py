"""What a gateway says about itself: in WELCOME, in the operation `node.info`, in the function `node_info`, and in the status."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

from msgspec.structs import asdict

from majula.gateway.session import Session
from majula.gateway.settings import GatewaySettings
from majula.telemetry.operations import InfoAnswer, InfoRequest
from majula.wire.frames import encode_frame
from majula.wire.headers import HOLD_MS, PROTOCOL_VERSION, Welcome

if TYPE_CHECKING:
    from majula.gateway.switch import Switch

# The status names at most this many slow clients.
_MAX_SLOW_NAMES = 8


class Description:
    """Describes one gateway. It only reads the switch.

    Args:
        settings: the settings at the start, which name the version and the transports.
    """

    def __init__(self, switch: Switch, settings: GatewaySettings) -> None:
        self._switch = switch
        self._version = settings.version
        self._transport_names = _transport_names(settings)
        # The numbers of the sessions whose outboxes have been full. The status need not look at the others.
        self._maybe_slow: set[int] = set()

    # --- for clients

    def welcome(self, session: Session) -> bytes:
        """Return the WELCOME frame of a session."""
        switch = self._switch
        limits = switch.limits
        client_limits = {
            "message_bytes": limits.message_bytes,
            "subscriptions": limits.subscriptions,
            "registrations": limits.registrations,
            "pending_calls": switch.calls.users.max_calls(session),
            "queue_bytes": limits.queue_bytes,
            "queue_messages": limits.queue_messages,
            "hold_ms": HOLD_MS,
        }
        header = Welcome(
            version=PROTOCOL_VERSION,
            node_id=switch.node_id,
            client_id=session.client_id,
            secret=session.secret,
            gateway=switch.role,
            limits=client_limits,
        )
        return encode_frame(header)

    def answer_info(self, session: Session, request: InfoRequest) -> InfoAnswer:
        """Answer the operation `node.info`."""
        switch = self._switch
        numeric_limits = {name: value for name, value in asdict(switch.limits).items() if not isinstance(value, str)}
        return InfoAnswer(
            node=switch.node_id,
            version=self._version,
            protocol=PROTOCOL_VERSION,
            gateway=switch.role,
            surfaces=self._transport_names,
            limits=numeric_limits,
        )

    def node_info(self) -> dict[str, object]:
        """Return what the node's function `node_info` reports about its gateways."""
        switch = self._switch
        gateways = {peer.role for peer in switch.local_peers()}
        gateways.add(switch.role)
        return {"gateways": sorted(gateways), "gateway": switch.role, "clients": len(switch.sessions)}

    # --- for the status

    def watch_outbox(self, session: Session) -> None:
        """Have a new session counted as slow whenever its outbox is full."""
        session.outbox.on_full = partial(self._maybe_slow.add, session.number)

    def statistics(self) -> dict[str, int | float | str]:
        """Return the figures of the gateway as a whole. `Switch.statistics` adds those of its features."""
        switch = self._switch
        slow_clients = self._find_slow_clients()
        figures: dict[str, int | float | str] = {
            "clients": len(switch.sessions),
            "peers": len(switch.local_peers()),
            "received_frames_total": switch.client_ingress.frames,
            "received_messages_total": switch.publishing.messages,
            "dropped_messages_total": switch.egress.dropped_messages,
            "refused_frames_total": switch.client_ingress.refused,
            "slow_clients": len(slow_clients),
        }
        if slow_clients:
            figures["slow_client_names"] = " ".join(sorted(slow_clients)[:_MAX_SLOW_NAMES])
        return figures

    def _find_slow_clients(self) -> list[str]:
        client_ids = []
        for number in list(self._maybe_slow):
            session = self._switch.sessions.get(number)
            if session is not None and session.outbox.is_full:
                client_ids.append(session.client_id)
            else:
                self._maybe_slow.remove(number)
        return client_ids


def _transport_names(settings: GatewaySettings) -> tuple[str, ...]:
    sockets = {
        "http": settings.http_socket,
        "websocket": settings.http_socket,
        "native": settings.native_socket,
        "native-tcp": settings.native_tcp_socket,
    }
    return tuple(name for name, socket in sockets.items() if socket)
