"""A gRPC service and its client, in a process of their own: gRPC's threads can deadlock a test process that forks later.

Arguments: the service's key and certificate (empty: no TLS), the authority, the proxy's port. It prints the service's port, waits
for a line, and then talks to the service through the proxy.
"""

import asyncio
import sys
from pathlib import Path

import grpc


async def chat(requests, context):
    async for request in requests:
        yield request + dict(context.invocation_metadata())["x-forwarded-for"].encode()
    await context.abort(grpc.StatusCode.NOT_FOUND, "no more")


async def main(own_file, ca_file, proxy_port):
    server = grpc.aio.server()
    handlers = {"Talk": grpc.stream_stream_rpc_method_handler(chat)}
    server.add_generic_rpc_handlers([grpc.method_handlers_generic_handler("test.Chat", handlers)])
    if own_file:
        own = Path(own_file).read_bytes()
        port = server.add_secure_port("127.0.0.1:0", grpc.ssl_server_credentials([(own, own)]))
    else:
        port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    print(port, flush=True)
    await asyncio.to_thread(sys.stdin.readline)
    trust = grpc.ssl_channel_credentials(Path(ca_file).read_bytes())
    options = [("grpc.ssl_target_name_override", "safe.test"), ("grpc.enable_http_proxy", 0)]
    async with grpc.aio.secure_channel(f"ipv4:127.0.0.1:{proxy_port}", trust, options) as channel:
        call = channel.stream_stream("/test.Chat/Talk")(timeout=60)
        for message in (b"a", bytes(1 << 20)):
            await call.write(message)
            assert await call.read() == message + b"127.0.0.1"
        await call.done_writing()
        print((await call.code()).name, await call.details(), flush=True)
    await server.stop(None)


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
