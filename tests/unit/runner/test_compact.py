"""What makes a node small, apart from its plan."""

import os
import ssl

import pytest

from majula.admin.machine import machine_file
from majula.config.plain import given_values
from majula.runner.process import without_authorities
from majula.telemetry.operations import RoleLine
from majula.telemetry.roles import LoadMeter


def test_compact_is_added_to_a_file_once_and_the_rest_stays(tmp_path):
    first = machine_file.first_text("pi", tmp_path)
    compact = machine_file.as_compact(first)
    assert given_values(compact) == {**given_values(first), "processes": "compact"}
    assert machine_file.as_compact(compact) == compact


@pytest.mark.parametrize("given", [{}, {"SSL_CERT_FILE": "/own/bundle.pem"}])
def test_authorities_are_hidden_only_during_the_imports(monkeypatch, given):
    monkeypatch.delenv("SSL_CERT_FILE", raising=False)
    for name, value in given.items():
        monkeypatch.setenv(name, value)
    with without_authorities():
        assert ssl.create_default_context().get_ca_certs() == []
    assert os.environ.get("SSL_CERT_FILE") == given.get("SSL_CERT_FILE")


def test_process_of_several_roles_counts_once_in_the_load():
    lines = [RoleLine(role=role, state="running", pid=7, restarts=0) for role in ("gateway:1", "link:a", "tunnel")]
    meter = LoadMeter(2)
    meter.measure(lines, {line.role: 0.0 for line in lines}, clients=0, now=0.0)
    assert meter.measure(lines, {line.role: 0.5 for line in lines}, clients=0, now=1.0).cpu == 0.25
