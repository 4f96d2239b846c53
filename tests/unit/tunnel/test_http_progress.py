"""Whether a request is running on the connection of a proxy."""

import pickle
from itertools import product

import pytest

from majula.tunnel.http_progress import HttpProgress, Phase

GET = b"GET / HTTP/1.1\r\nHost: a\r\n\r\n"
POST = b"POST / HTTP/1.1\r\nContent-Length: %d\r\n\r\n%s" % (len(GET), GET)
STATUS = b"HTTP/1.1 200 OK\r\n"
OK = STATUS + b"content-length:2\r\n\r\nok"
CHUNKS = b"Transfer-Encoding: chunked\r\n\r\n5\r\n0\r\n\r\n\r\nA;a=b\r\n0123456789\r\n0\r\n"
EVENTS = STATUS + b"Content-Type: text/event-stream\r\n" + CHUNKS


def phases(progress, take, data, size):
    found = []
    for at in range(0, len(data), size):
        take(data[at : at + size])
        found.append(progress.phase)
    return found


@pytest.mark.parametrize("size", [1, 2, 7, 1_000])
@pytest.mark.parametrize(
    ("sent", "received"),
    [
        (GET, OK),
        (POST, b"HTTP/1.1 100 Continue\r\n\r\n" + OK),
        (b"PUT / HTTP/1.1\r\n" + CHUNKS + b"\r\n", b"HTTP/1.1 204 No Content\r\n\r\n"),
        (GET, STATUS + CHUNKS + b"Trailer: 1\r\n\r\n"),
        (GET, b"HTTP/1.1 304 Not Modified\r\nContent-Length: 9\r\n\r\n"),
        (GET.replace(b"GET", b"HEAD"), OK[:-2]),
        (GET, b"HTTP/1.1 200 OK\ncOnTeNt-LeNgTh: 6\n\n\r\n\r\nok"),
        (GET, STATUS + b"Transfer-Encoding: Chunked\r\n\n2\nok\n1\r\n\n\n0\nTrailer: 1\n\n"),
        (POST, EVENTS + b"\r\n"),
    ],
)
def test_request_runs_until_the_last_byte_of_its_response(sent, received, size):
    progress = HttpProgress()
    for _ in range(2):
        seen = phases(progress, progress.sent, sent, size) + phases(progress, progress.received, memoryview(received), size)
        assert (set(seen[:-1]), seen[-1]) == ({Phase.RUNNING}, Phase.IDLE)


def test_rest_of_a_body_after_an_early_response_is_no_request():
    progress = HttpProgress()
    progress.sent(POST.removesuffix(GET))
    progress.received(OK)
    assert progress.phase is Phase.RUNNING
    progress.sent(GET)
    assert progress.phase is Phase.IDLE


@pytest.mark.parametrize(
    ("sent", "received", "phase"),
    [
        (GET, STATUS + b"\r\nuntil it closes", Phase.RUNNING),
        (b"GET / HTTP/1.1\r\nConnection: close\r\n\r\n", OK, Phase.RUNNING),
        (GET, b"HTTP/1.1 101 Switching Protocols\r\n\r\n" + OK, Phase.ENDLESS),
        (GET, EVENTS, Phase.ENDLESS),
        (b"\x16\x03\x01", OK, Phase.OPAQUE),
        (b"PRI * HTTP/2.0\r\n\r\n", OK, Phase.OPAQUE),
        (GET + GET, OK, Phase.OPAQUE),
        (GET, OK + OK, Phase.OPAQUE),
        (GET, STATUS + b"Content-Length: -1\r\n\r\n", Phase.OPAQUE),
        (GET, STATUS + b"Content-Length: 0\r\n" + CHUNKS, Phase.OPAQUE),
        (GET, STATUS + b"Transfer-Encoding: chunked\r\n\r\n-5\r\n", Phase.OPAQUE),
        (GET, STATUS + b"Transfer-Encoding: chunked\r\n\r\n1\r\nabc0\r\n\r\n", Phase.OPAQUE),
        pytest.param(GET, STATUS * 30_000, Phase.OPAQUE, id="endless head"),
    ],
)
def test_connection_without_a_certain_end_is_not_idle(sent, received, phase):
    progress = HttpProgress()
    progress.sent(sent)
    progress.received(received)
    assert progress.phase is phase


EXCHANGES = [
    *((GET, response) for response in (OK, STATUS + CHUNKS + b"\r\n", b"HTTP/1.1 101 Switching Protocols\r\n\r\n", b"")),
    (GET, STATUS + b"Content-Length: 9000\r\n\r\n" + bytes(9_000)),
    *((request, OK) for request in (POST, GET + GET, GET[:-2] + b"\n" + GET, GET[:-2] + b"Connection: close\r\n\r\n")),
    # The next request is only the body of these.
    *((GET[:-2] + framing + b"\r\n\r\n", OK) for framing in (b"Content-Length: 99", b"Transfer-Encoding: chunked")),
]


@pytest.mark.parametrize("size", [5, 20, 10_000])
def test_phase_does_not_depend_on_how_often_it_was_asked_for(size):
    for exchanges in product(EXCHANGES, repeat=2):
        asked, unasked = HttpProgress(), HttpProgress()
        for request, response in exchanges:
            seen = phases(asked, asked.sent, request, len(request)) + phases(asked, asked.received, response, size)
            unasked.sent(request)
            for at in range(0, len(response), size):
                unasked.received(memoryview(response)[at : at + size])
        assert unasked.phase is seen[-1], exchanges


def test_long_response_is_not_kept():
    progress = HttpProgress()
    progress.sent(GET)
    progress.received(STATUS + b"\r\n")
    for _ in range(100):
        progress.received(bytes(1_000))
    assert len(pickle.dumps(progress)) < 10_000
