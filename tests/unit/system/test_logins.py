"""What SSH_CONNECTION says of a login."""

from __future__ import annotations

import pytest

from majula.system.terminal.logins import SshConnection, local_connection


@pytest.mark.parametrize(
    "variable", ["127.0.0.1 5000 127.0.0.1 22", "127.0.0.1 5000 127.0.0.2 22", "::1 5000 ::1 22", "192.0.2.1 5000 192.0.2.1 22"]
)
def test_login_from_an_address_of_this_machine_may_be_a_tunnels(variable: str) -> None:
    assert local_connection(variable) == SshConnection(port=22, source_port=5000)


@pytest.mark.parametrize("variable", ["192.0.2.7 5000 192.0.2.1 22", "", "::1 5000 ::1", "::1 x ::1 22"])
def test_login_from_elsewhere_or_a_malformed_one_is_not(variable: str) -> None:
    assert local_connection(variable) is None
