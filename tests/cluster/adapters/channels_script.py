"""Blocking programs that use the layer with no CONFIG: `python -m tests.cluster.adapters.channels_script NAME`."""

import sys

if __name__ == "__main__" and sys.argv[1] == "gevent":
    from gevent import joinall, lock, monkey, spawn

    monkey.patch_all()

import os

from asgiref.sync import async_to_sync
from channels.layers import get_channel_layer
from django.conf import settings

import majula


def say(text):
    async_to_sync(get_channel_layer().group_send)("script", {"text": text})


def short():
    say("short")


def fork():
    layer = get_channel_layer()
    channel = async_to_sync(layer.new_channel)()
    say("parent")
    if (child := os.fork()) == 0:
        async_to_sync(layer.send)(channel, {"text": "child"})
        sys.exit()
    assert os.waitpid(child, 0)[1] == 0
    say(async_to_sync(layer.receive)(channel)["text"])


def gevent():
    one_at_a_time = lock.Semaphore()  # `async_to_sync` refuses to run while another greenlet's event loop does

    def task():
        with one_at_a_time:
            say("greenlet")

    joinall([spawn(task) for _ in range(3)], raise_error=True)
    with majula.sync.connect() as client:
        client.publish("asgi.group.script", {"text": "published"}, ack=True)


def unread():
    async_to_sync(get_channel_layer().send)("unread", {})


if __name__ == "__main__":
    settings.configure(CHANNEL_LAYERS={"default": {"BACKEND": "majula.channels.ChannelLayer"}})
    globals()[sys.argv[1]]()
