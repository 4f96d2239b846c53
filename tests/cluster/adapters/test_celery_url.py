"""Broker URLs, and the names of stores."""

import subprocess
import sys

import pytest
from celery import Celery
from hypothesis import given
from hypothesis import strategies as st
from kombu import Connection

import majula.celery  # noqa: F401
from majula.celery.broker import warn_once
from majula.celery.url import BrokerUrl, parse
from majula.errors import InvalidRequest
from majula.store.operations import name_problem


@pytest.mark.parametrize(
    ("text", "options", "shown"),
    [
        ("majula://", {}, "majula://"),
        ("majula:///?node=vps&prefix=shop", {"node": "vps", "prefix": "shop"}, "majula://?node=vps&prefix=shop"),
        ("majula://?address=unix:/run/a%20b.sock", {"address": "unix:/run/a b.sock"}, "majula://?address=unix:/run/a%20b.sock"),
        ("majulas://:s%2Fecret@[::1]:1//", {"address": "majulas://[::1]:1", "token": "s/ecret"}, "majulas://[::1]:1"),
        ("majula://secret@127.0.0.1:1", {"address": "majula://127.0.0.1:1", "token": "secret"}, "majula://127.0.0.1:1"),
        ("majula://?token=file:/run/token", {"token": "file:/run/token"}, "majula://"),
    ],
)
def test_a_url_gives_its_options_and_is_shown_without_its_token(text, options, shown):
    assert parse(text) == (BrokerUrl(**options), shown)


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("majula://?secret", "unknown option"),
        ("majula://?Prefix=secret", "unknown option"),
        ("majula://:se#cret@127.0.0.1:1", "unknown option"),
        ("majula://:secret@127.0.0.1:1/0", "has a path"),
        ("majula://?prefix=my-secret", "letters, digits and _"),
        ("majula://:secret@127.0.0.1:1?address=unix:/a", "both a host and"),
        ("majula://:secret@[::1", "malformed"),
        ("majula://?address=ws://:secret@127.0.0.1:1", "has a password or a query"),
        ("majula://?node=a?token=secret", "join options with &"),
        ("majula://127.0.0.1:1&token=secret", "needs HOST:PORT"),
        ("majula://:secret", "needs HOST:PORT"),
    ],
)
def test_a_wrong_url_is_refused_with_its_cause_and_without_its_text(text, cause):
    with pytest.raises(InvalidRequest, match=cause) as raised:
        parse(text)
    assert "cret" not in str(raised.value)


def test_several_urls_and_options_in_the_wrong_place_are_refused():
    with pytest.raises(InvalidRequest, match="one broker URL"):
        Connection("majula://127.0.0.1:1;majula://127.0.0.1:2").as_uri()
    with pytest.raises(InvalidRequest, match=r"majula://\?prefix=VALUE"):
        Connection("majula://", transport_options={"prefix": "shop"}).as_uri()


@pytest.mark.parametrize("name", ["global_keyprefix", "fanout_prefix", "master_name", "queue_name_prefix", "broker_vhost"])
def test_a_setting_that_keeps_applications_apart_elsewhere_is_refused_unless_the_url_has_a_prefix(name):
    app = Celery(broker="majula://", set_as_current=False)
    if name == "broker_vhost":
        app.conf.broker_vhost = "2"
    else:
        app.conf.broker_transport_options = {name: "staging"}
    with pytest.raises(InvalidRequest, match=rf"`{name}` .* remove it and keep .* drain them and add \?prefix=NAME"):
        app.connection().as_uri()
    assert app.connection("majula://?prefix=staging").as_uri() == "majula://?prefix=staging"


@pytest.mark.parametrize("options", [{"global_keyprefix": ""}, {"fanout_prefix": True}, {"unacked_key": "staging"}])
def test_an_option_that_keeps_no_queues_or_commands_apart_needs_no_prefix(options):
    assert Connection("majula://", virtual_host="0", transport_options=options).as_uri() == "majula://"


@pytest.mark.parametrize("url", ["majula://:secret@127.0.0.1:1", "majula://?token=secret"])
def test_the_report_of_celery_has_no_token_and_a_clone_of_a_connection_keeps_it(url):
    app = Celery(broker=url, set_as_current=False)
    assert "secret" not in app.bugreport() + app.conf.humanize() + repr(app.connection())
    options = app.connection().clone().transport.broker.url
    assert options.token == "secret" and "secret" not in repr(options)


def test_a_program_without_the_import_names_the_transport():
    code = "from celery import Celery; print(Celery(broker_transport='majula.celery:Transport').connection().as_uri())"
    assert subprocess.check_output([sys.executable, "-c", code], text=True) == "majula://\n"


def test_usual_queues_have_stores_that_can_be_guessed():
    assert [BrokerUrl().name_of(name) for name in ("celery", "high_priority", "mail.out")] == [
        "celery",
        "high_priority",
        "mail--out",
    ]
    assert BrokerUrl(prefix="shop").name_of("mail-out") == "shop-mail-out"
    assert BrokerUrl().name_of("celery-dead") == "celery_dead-15f92b2fca61"


_names = st.text("ab.-_é ", max_size=5) | st.text("a.", min_size=25, max_size=70) | st.sampled_from(["dead", "a.dead"])


@given(st.sampled_from(["", "a", "p" * 20]), _names, _names)
def test_every_queue_has_a_valid_store_of_its_own(prefix, first, second):
    name_of = BrokerUrl(prefix=prefix).name_of
    assert not name_problem(name_of(first)) and not name_of(first).endswith("-dead")
    assert (name_of(first) == name_of(second)) == (first == second)


@pytest.mark.parametrize(("query", "warns"), [("?prefix=", True), ("?prefix=&pin=", True), ("?prefix=shop", False), ("", False)])
def test_an_empty_prefix_is_warned_of(caplog, query, warns):
    warn_once.cache_clear()
    Connection(f"majula://{query}").as_uri()
    assert ("prefix.empty" in caplog.text) == warns
