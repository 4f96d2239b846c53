"""A reader of event streams that does what the HTML standard says, and no more."""


class EventSource:
    """It keeps its last id from one stream to the next. Each stream begins with an empty buffer, which each empty line copies."""

    def __init__(self, web, url, last_id=""):
        self.web = web
        self.url = url
        self.last_id = last_id
        self.retry_ms = None

    async def read(self, until=""):
        """Return the names and data of one stream's events. It is read to its end, or to the first block with this text."""
        headers = {"Accept": "text/event-stream"}
        if self.last_id:
            headers["Last-Event-ID"] = self.last_id
        events = []
        id_buffer = ""
        async with self.web.get(self.url, headers=headers) as answer:
            assert (answer.status, answer.content_type) == (200, "text/event-stream"), await answer.text()
            while block := (await answer.content.readuntil(b"\n\n")).decode():
                fields = dict(line.split(": ", 1) for line in block.strip().split("\n"))
                id_buffer = fields.get("id", id_buffer)
                self.last_id = id_buffer
                self.retry_ms = int(fields.get("retry", self.retry_ms or 0))
                if "data" in fields:
                    events.append((fields.get("event", "message"), fields["data"]))
                if until and until in block:
                    break
        return events
