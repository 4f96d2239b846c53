"""The chat's web service: `uvicorn web:app`. It logs users in and signs their tokens, and never connects to a node."""

import os
import time
from pathlib import Path
from typing import Annotated

import accounts
import jwt
from fastapi import Body, Depends, FastAPI, HTTPException, Request
from fastapi.responses import PlainTextResponse
from fastapi.staticfiles import StaticFiles
from starlette.middleware.sessions import SessionMiddleware

GATEWAY = os.environ.get("CHAT_GATEWAY", "http://127.0.0.1:18080")
TOKEN_LIFETIME_S = int(os.environ.get("CHAT_TOKEN_LIFETIME_S", "600"))
TOKEN_SECRET = Path("token.secret").read_text().strip()
COOKIE_SECRET = Path("cookie.secret").read_text().strip()  # no node knows this one

app = FastAPI()
app.add_middleware(
    SessionMiddleware,  # a signed cookie that scripts cannot read
    secret_key=COOKIE_SECRET,
    max_age=24 * 3600,
    same_site="strict",
    https_only=GATEWAY.startswith("https:"),
)


def logged_in_user(request: Request) -> str:
    user: str | None = request.session.get("user")
    if user is None or not accounts.exists(user):
        raise HTTPException(401, "Log in first.")
    return user


User = Annotated[str, Depends(logged_in_user)]
Field = Annotated[str, Body(max_length=200)]


@app.post("/login")
def login(request: Request, name: Field, password: Field) -> None:
    if not accounts.is_password_right(name, password):
        raise HTTPException(401, "The name or the password is wrong.")
    request.session["user"] = name


@app.post("/logout")
def logout(request: Request) -> None:
    request.session.clear()


@app.post("/session")  # POST, so that no cache keeps one user's answer for the next
def session(user: User) -> dict[str, str]:
    return {"user": user, "gateway": GATEWAY}


@app.post("/token", response_class=PlainTextResponse)
def token(user: User) -> str:
    claims = {"iss": "chat", "aud": "majula", "sub": user, "exp": int(time.time()) + TOKEN_LIFETIME_S}
    return jwt.encode(claims, jwt.Key.load(TOKEN_SECRET, "HS256"))


app.mount("/", StaticFiles(directory="pages", html=True))
