"""Claims to the names of stores travel with the services of a node, and are none of them."""

import msgspec
import pytest

from majula.messages.config import StoreClaim
from majula.rpc.services import ServiceMerge

FUNCTION = "@store.jobs.append"
KEY = f"\n{FUNCTION}"


@pytest.mark.parametrize("state", ["wanted", "configured"])
def test_claim_reaches_the_other_broker_and_no_gateway(state):
    here, there = ServiceMerge(), ServiceMerge()
    claim = StoreClaim(FUNCTION, "a", "queue in sqlite", state)
    assert here.claims.set_own([claim]) == {KEY: None}
    assert msgspec.msgpack.decode(here.for_mesh(KEY)) == ["queue in sqlite", state == "configured"]

    assert there.apply_mesh({f"a\n{KEY}": here.for_mesh(KEY)}, ()) == {}
    assert (there.claims.of_other_nodes([FUNCTION]), there.of_other_nodes([FUNCTION]), there.unreadable) == ([claim], [], 0)
    there.apply_mesh({}, [f"a\n{KEY}"])
    assert there.claims.of_other_nodes([FUNCTION]) == []


def test_entry_with_the_key_of_a_service_is_no_claim():
    merge = ServiceMerge()
    merge.apply_mesh({f"a\n{FUNCTION}": msgspec.msgpack.encode(["queue in sqlite", True])}, ())
    assert (merge.claims.of_other_nodes([FUNCTION]), merge.unreadable) == ([], 1)


def test_only_changed_claims_are_announced():
    merge = ServiceMerge()
    claims = [StoreClaim(FUNCTION, "a", "queue in sqlite", "configured")]
    merge.claims.set_own(claims)
    assert merge.claims.set_own(claims) == {}
    assert (merge.claims.set_own([]), merge.for_mesh(KEY)) == ({KEY: None}, None)


@pytest.mark.parametrize("value", [b"", b"\xc1", b"\x92\xa1\xff\xc3", msgspec.msgpack.encode(["x" * 65, True])])
def test_malformed_claim_is_counted_and_ends_the_former_one(value):
    merge = ServiceMerge()
    merge.apply_mesh({f"a\n{KEY}": msgspec.msgpack.encode(["queue in sqlite", True])}, ())
    assert merge.apply_mesh({f"a\n{KEY}": value}, ()) == {}
    assert (merge.claims.of_other_nodes([FUNCTION]), merge.unreadable) == ([], 1)
