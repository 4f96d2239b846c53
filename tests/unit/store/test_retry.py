"""A retry of dead letters that takes several requests, between the client's loop and the actor's."""

import pytest

from majula.actors.store import retry as served
from majula.api.sdk.store_operations import retry
from majula.errors import TooLarge, Unavailable
from majula.store import records
from majula.store.engine import Contents, Delivery, Record
from majula.wire.headers import RAW


class Stores:
    """The dead letters, as an engine, and what their store has got."""

    def __init__(self, count):
        self.letters, self.last, self.back = {}, 0, []
        self.read = self.requests = 0
        self.on_append = lambda messages: None
        for _ in range(count):
            self.bury()

    def bury(self):
        self.last += 1
        letter = records.dead_letter("c", Delivery(self.last, 1, "", Record("t", RAW, b"%d" % self.last), cause_of_death="no"))
        self.letters[self.last] = Delivery(self.last, 0, "", records.record_of(letter, 1 << 20))

    async def contents(self):
        return Contents(last_sequence=self.last)

    async def peek(self, start, *, limit, limit_bytes):
        found = [letter for sequence, letter in self.letters.items() if sequence >= start][:limit]
        self.read += len(found)
        return found

    async def delete(self, sequences):
        for sequence in sequences:
            del self.letters[sequence]

    async def append(self, messages):
        self.on_append(messages)
        self.back += [int(message.data) for message in messages]

    async def ask(self, operation, request):
        self.requests += 1
        return await served.Retry(self, self.append, is_log=False, message_bytes=8_000).run(request)


@pytest.fixture(autouse=True)
def one_batch_a_request(monkeypatch):
    monkeypatch.setattr(served, "_WORK_S", 0.0)


async def test_retry_ends_although_its_jobs_fail_again_at_once():
    stores = Stores(35)
    stores.on_append = lambda messages: [stores.bury() for _ in messages]
    assert (await retry(stores.ask, "jobs", None)).moved == 35
    assert (stores.back, len(stores.letters), stores.requests) == (list(range(1, 36)), 35, 4)


async def test_retry_of_some_letters_reads_no_others():
    stores = Stores(1_000)
    wanted = [*range(1, 900, 3), *range(950, 1_003)]
    done = await retry(stores.ask, "jobs", reversed(wanted))
    assert (stores.back, done.missing, stores.read) == (wanted[:-2], [1_001, 1_002], done.moved)


async def test_letter_that_its_store_refuses_stays_and_holds_up_no_other():
    def refuse(messages):
        if any(message.data in (b"3", b"17") for message in messages):
            raise TooLarge("too large")

    stores = Stores(20)
    stores.on_append = refuse
    done = await retry(stores.ask, "jobs", None)
    assert (done.moved, [one.sequence for one in done.refused], list(stores.letters)) == (18, [3, 17], [3, 17])


async def test_error_counts_the_letters_of_earlier_requests_and_deletes_no_unconfirmed_one():
    def fail(messages):
        if len(stores.back) == 20:
            raise Unavailable

    stores = Stores(35)
    stores.on_append = fail
    with pytest.raises(Unavailable) as raised:
        await retry(stores.ask, "jobs", None)
    assert (raised.value.detail["moved"], list(stores.letters)) == (20, list(range(21, 36)))
