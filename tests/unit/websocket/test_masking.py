"""Unmasking in C, and its fallback."""

import runpy
import sys

from hypothesis import given
from hypothesis import strategies as st

from majula.api.websocket import masking
from majula.wire import websocket


@given(st.binary(max_size=70), st.sampled_from([1, 1_001]), st.binary(min_size=4, max_size=4))
def test_both_functions_agree(part, times, mask):
    assert masking.unmask is not websocket.unmask
    assert masking.unmask(part * times, mask) == websocket.unmask(part * times, mask)


def test_without_the_private_module_of_aiohttp_the_fallback_is_used(monkeypatch):
    monkeypatch.setitem(sys.modules, "aiohttp._websocket.helpers", None)
    assert runpy.run_path(masking.__file__)["unmask"] is websocket.unmask
