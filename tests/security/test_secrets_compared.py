"""A05: no secret is compared in a way that stops at the first difference; a lookup takes the same time whatever is guessed."""

from __future__ import annotations

import ast
import re
from collections.abc import Iterator
from statistics import fmean, pstdev
from time import perf_counter_ns

import pytest

from majula.auth import TokenBook, TokenEntry, digest_of, make_token
from majula.auth.book import encode_entry
from majula.errors import Unauthorized
from tests.source_tree import ROOT, product_sources

WORDS = ("secret", "token", "digest", "password", "bearer", "credential", "cookie", "proof", "hash")

# No secret on either side: the name of a token, which opens nothing; what a file says with what the same file has said.
ALLOWED = {
    ("majula/auth/registry.py", "self.token == self.who"),
    ("majula/config/load.py", "token != config.token"),
    ("majula/raft/comparison.py", "own[revision] == hash"),  # a checksum that `raft status` shows
    # Fencing tokens, which every list of candidates shows, and the digest of a block on the own disk.
    ("majula/election/core.py", "request.token == self._token(candidate)"),
    ("majula/election/core.py", "self._token(candidate) == duty.token"),
    ("api/sdk/election.py", "found.token != duty.token"),
    ("actors/election_group.py", "state.token != request.token"),
    ("majula/transfer/partial.py", "_digest_at(self._data, self.good_bytes, self._resumed_bytes) != digest"),
    ("majula/transfer/partial.py", "_digest_at(data, blocks * BLOCK_BYTES, entry.size) != digest"),
    ("majula/transfer/writing.py", "digest.digest() != message.digest"),  # of a block that has come with it
    # The digest of the list of removed keys, which every node announces.
    ("majula/identity/removals.py", "other != digest"),
    ("majula/identity/removals.py", "its == digest"),
    # Which text of the node's own file a note is about.
    ("majula/config/fallback.py", "note.file_digest == digest_of(text)"),
    ("majula/config/fallback.py", "digest_of(text) == note.revision_digest"),
    # Hashes of retained values, which the subscriber gets anyway.
    ("api/sdk/last_values.py", "digest != last.digest"),
    ("majula/gateway/followers.py", "live.digest != self._stored.digest(topic)"),
}


BESIDE = re.compile(rf"({'|'.join(WORDS)})\w*[\s)]*[!=]=|[!=]=[\s\w.()\[\]]*({'|'.join(WORDS)})", re.IGNORECASE)
"""What stands in a source that has such a comparison. Few have it, and to parse all takes seconds."""


def compared(text: str) -> Iterator[str]:
    """Every `==` and `!=` with a side that is named like a secret, unless the other is a constant in capitals or a literal."""
    if BESIDE.search(text):
        for node in ast.walk(ast.parse(text)):
            if isinstance(node, ast.Compare) and any(isinstance(operator, ast.Eq | ast.NotEq) for operator in node.ops):
                sides = [node.left, *node.comparators]
                names = [
                    side.id if isinstance(side, ast.Name) else side.attr if isinstance(side, ast.Attribute) else ""
                    for side in sides
                ]
                is_harmless = any(isinstance(side, ast.Constant) for side in sides) or any(name.isupper() for name in names)
                if not is_harmless and any(word in name.lower() for name in names for word in WORDS):
                    yield ast.unparse(node)


def test_a05_no_secret_is_compared_by_equality() -> None:
    found = {(str(path.relative_to(ROOT)), text) for path in product_sources() for text in compared(path.read_text())}
    assert found <= ALLOWED


@pytest.mark.parametrize("text", ["token == given", "self.secret != x", "a.digest == b.digest", "x == self._cookie"])
def test_comparison_of_a_secret_is_found(text: str) -> None:
    assert list(compared(text)) == [text]


def test_a05_lookup_takes_the_same_time_however_near_the_guess_is() -> None:
    real = make_token(bytes(range(32))).reveal()
    book = TokenBook()
    others = [make_token(bytes([n % 256, n // 256]) + bytes(30)).reveal() for n in range(1_000)]
    entries = {digest_of(token): encode_entry(TokenEntry(f"tok-{n}", (), ())) for n, token in enumerate([real, *others])}
    book.update(entries, ())
    near = [real[:-1] + letter for letter in "ABCDEFGHIJ" if letter != real[-1]]
    far = ["mjl_" + letter * 43 for letter in "abcdefghij"]
    spent_ns: dict[str, list[int]] = {"near": [], "far": []}
    for number in range(10_000):
        for name, guesses in (("near", near), ("far", far)):
            guess = guesses[number % len(guesses)]
            began = perf_counter_ns()
            with pytest.raises(Unauthorized):
                book.find(guess, 0.0)
            spent_ns[name].append(perf_counter_ns() - began)
    # Without the slowest hundredth: another process that had the core says nothing about the lookup.
    kept = {name: sorted(spent)[:-100] for name, spent in spent_ns.items()}
    noise_ns = max(pstdev(spent) for spent in kept.values())
    assert abs(fmean(kept["near"]) - fmean(kept["far"])) < noise_ns
