"""The chat's functions: `python worker.py`. Pages may not publish, so every message passes through `say`."""

import itertools
import time
from collections import deque
from dataclasses import dataclass

import majula
from majula.errors import CallRefused


@dataclass
class Message:
    """A message to one user, or to the room if `to` is None."""

    id: int
    sender: str
    to: str | None
    text: str


def caller() -> str:
    """The user who makes this call. The gateway has checked the client id against the token."""
    user = majula.user_of(majula.current_call().source, "chat")
    if user is None:
        raise CallRefused("Only users of the chat may call this.")
    return user


async def main() -> None:
    recent: deque[Message] = deque(maxlen=200)
    ids = itertools.count(time.time_ns() // 1000)  # they still rise after a restart

    async def say(text: str, to: str | None = None) -> None:
        """Send a text to the room, or to one user."""
        if not 0 < len(text) <= 500:
            raise CallRefused("A message has 1 to 500 characters.")
        if to is not None and not (to and len(majula.encode_user(to)) <= 128):
            raise CallRefused("No user can have this name.")
        message = Message(next(ids), caller(), to, text)
        recent.append(message)
        if to is None:
            await client.publish("chat.room", message)
        else:
            for user in {to, message.sender}:  # the sender's tabs show it too
                await client.publish(f"chat.user.{majula.encode_user(user)}", message)

    def history(direct: bool) -> list[Message]:
        """The recent messages of the room, or the caller's direct ones."""
        user = caller()
        if direct:
            return [message for message in recent if message.to is not None and user in (message.sender, message.to)]
        return [message for message in recent if message.to is None]

    async with majula.connect() as client:
        await client.register("chat.say", say)
        await client.register("chat.history", history)
        print("ready", flush=True)
        await client.run_until_stopped()


if __name__ == "__main__":
    majula.run(main())
