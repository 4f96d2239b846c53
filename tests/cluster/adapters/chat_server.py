"""A chat on uvicorn, with no CONFIG but `capacity`. It prints its port when it listens."""

import socket

import uvicorn
from channels.generic.websocket import AsyncWebsocketConsumer
from django.conf import settings


class Chat(AsyncWebsocketConsumer):
    groups = ("chat",)

    async def receive(self, text_data):
        await self.channel_layer.group_send("chat", {"type": "chat.line", "text": text_data})

    async def chat_line(self, event):
        await self.send(event["text"])


if __name__ == "__main__":
    # The test's clients write faster than a consumer reads, so a channel must hold all their lines.
    settings.configure(CHANNEL_LAYERS={"default": {"BACKEND": "majula.channels.ChannelLayer", "CONFIG": {"capacity": 1_000}}})
    with socket.create_server(("127.0.0.1", 0)) as listener:
        print(listener.getsockname()[1], flush=True)
        uvicorn.Server(uvicorn.Config(Chat.as_asgi(), interface="asgi3", lifespan="off", log_level="warning")).run([listener])
