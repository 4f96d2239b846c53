"""One application for WSGI and ASGI servers. It answers with the request as it has arrived.

JSON in the header `X-Answer` chooses the response: `status`, `headers`, `cookie_bytes`, `body_bytes`, `chunked`.
"""

import json
from hashlib import sha256
from http import HTTPStatus


def respond(method, target, headers, body):
    """Status, headers, and the pieces of the body."""
    wanted = json.loads(headers.get("x-answer", "{}"))
    status = wanted.get("status", 200)
    sent = [tuple(header) for header in wanted.get("headers", ())]
    sent += [("set-cookie", f"login{number}=" + "x" * 4_000) for number in range(wanted.get("cookie_bytes", 0) // 4_000)]
    if status in (204, 304):
        return status, sent, []
    seen = {"method": method, "target": target, "headers": headers, "body": sha256(body).hexdigest()}
    content = json.dumps(seen).encode() + b"\n" + bytes(wanted.get("body_bytes", 0))
    if not wanted.get("chunked"):
        sent.append(("content-length", str(len(content))))
    return status, sent, [] if method == "HEAD" else [content[:10], content[10:]]


def wsgi(environ, start_response):
    headers = {
        name.removeprefix("HTTP_").lower().replace("_", "-"): value
        for name, value in environ.items()
        if name.startswith(("HTTP_", "CONTENT_"))
    }
    status, sent, pieces = respond(environ["REQUEST_METHOD"], environ["RAW_URI"], headers, environ["wsgi.input"].read())
    start_response(f"{status} {HTTPStatus(status).phrase}", sent)
    return pieces


async def asgi(scope, receive, send):
    headers, body, message = {}, b"", {"more_body": True}
    for name, value in ((name.decode(), value.decode("latin-1")) for name, value in scope["headers"]):
        headers[name] = f"{headers[name]},{value}" if name in headers else value
    while message.get("more_body"):
        message = await receive()
        body += message.get("body", b"")
    target = b"?".join(filter(None, (scope["raw_path"], scope["query_string"]))).decode()
    status, sent, pieces = respond(scope["method"], target, headers, body)
    encoded = [(name.encode(), value.encode("latin-1")) for name, value in sent]
    await send({"type": "http.response.start", "status": status, "headers": encoded})
    for piece in pieces:
        await send({"type": "http.response.body", "body": piece, "more_body": True})
    await send({"type": "http.response.body"})
