"""The chat's function: `python worker.py`. Pages may not append to the log, so every message passes through `say`."""

from dataclasses import dataclass

import majula
from majula.errors import CallRefused


@dataclass
class Message:
    """A message to one user, or to the room if `to` is None."""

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
    async def say(text: str, to: str | None = None) -> None:
        """Send a text to the room, or to one user."""
        if not 0 < len(text) <= 500:
            raise CallRefused("A message has 1 to 500 characters.")
        if to is not None and not (to and len(majula.encode_user(to)) <= 128):
            raise CallRefused("No user can have this name.")
        message = Message(caller(), to, text)
        if to is None:
            await log.append("chat.room", message)
        else:
            topics = {f"chat.user.{majula.encode_user(user)}" for user in (to, message.sender)}  # the sender's tabs show it too
            await log.append_many(majula.NewMessage(topic, message) for topic in topics)

    async with majula.connect() as client:
        log = client.store("chat")
        await client.register("chat.say", say)
        print("ready", flush=True)
        await client.run_until_stopped()


if __name__ == "__main__":
    majula.run(main())
