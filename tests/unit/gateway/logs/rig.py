"""A gateway with the log `chat`: a real file, whose calls are answered when the test says so."""

import msgspec

from majula.store.log_pages import FollowedBatch
from majula.store.operations import FetchRequest
from majula.wire.frames import encode_frame
from majula.wire.headers import MSGPACK, Call, Cancel, Error, Fault, Followed, Register, Reply, Request, Result
from tests.unit.gateway.shop import Shop
from tests.unit.gateway.world import value

encode = msgspec.msgpack.encode


class Chat(Shop):
    def __init__(self, log, **limits):
        super().__init__(**limits)
        self.log = log
        self.scans = []
        self.sent_messages = self._tabs = 0
        self.start_store()

    def start_store(self):
        self._calls = {}
        self.store = self.client("store")
        self.store.send(Register(0, "@store.chat.fetch"))

    def calls(self):
        """The open calls by number."""
        for header, body in self.store.frames():
            if isinstance(header, Call):
                self._calls[header.call] = msgspec.msgpack.decode(body, type=FetchRequest)
                self.scans.append(self._calls[header.call].scan)
            elif isinstance(header, Cancel):
                self._calls.pop(header.call, None)
        return self._calls

    def read(self, number):
        """The frame that answers a call now; None: it waits for news."""
        request = self._calls[number]
        answer = self.log.scan(request.scan)
        if request.wait_s and answer.cursor == request.scan.cursor:
            return None
        del self._calls[number]
        self.sent_messages += len(answer.messages)
        return encode_frame(Result(number, MSGPACK), encode(answer))

    def serve(self, is_chosen=lambda request: True):
        """Answer calls until only waiting ones are left."""
        while frames := list(filter(None, [self.read(at) for at, call in list(self.calls().items()) if is_chosen(call)])):
            self.store.send_bytes(b"".join(frames))

    def fail(self, code, message="no"):
        number, _ = self.calls().popitem()
        self.store.send(Result(number, 0, Fault(code, message)))

    def post(self, *topics, **options):
        self.log.post(*topics, **options)
        self.serve()

    def ask(self, topic="a", *, scopes=(), reads=True, operation="stores.follow", **fields):
        """A new client, whose request the store has not seen yet."""
        self._tabs += 1
        name = f"c{self._tabs}"
        tab = Tab(self.tab(self.stored(name, *scopes), name) if scopes else self.client(name))
        tab.client.reads = reads
        tab.ask(operation, topic=topic, **fields)
        return tab

    def follow(self, topic="a", **options):
        tab = self.ask(topic, **options)
        self.serve()
        return tab


class Tab:
    def __init__(self, client):
        self.client = client
        self.cursor = ""
        self.reply = self.error = None

    def ask(self, operation, *, name="chat", node="", **fields):
        self.client.send(Request(1, operation, MSGPACK, node), encode({"name": name, **fields}))

    def news(self):
        """What came since the last time: sequences, `gap`, `away`, `back`, and the codes of errors."""
        news = []
        for header, body in self.client.frames():
            if isinstance(header, Error):
                self.error = header
                news.append(header.code)
            elif isinstance(header, Reply):
                self.reply = value(body)
                self.cursor = self.reply.get("cursor", self.cursor)
            elif isinstance(header, Followed):
                assert self.reply is not None
                batch = msgspec.msgpack.decode(body, type=FollowedBatch)
                self.cursor = batch.cursor or self.cursor
                if batch.error:
                    news.append(batch.error.code)
                elif not batch.cursor:
                    news.append("away" if batch.problem else "back")
                news += ["gap"] * batch.gap + [entry.sequence for entry in batch.messages]
        return news
