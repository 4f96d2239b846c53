"""The shop's web service: `uvicorn web:app`."""

from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import Annotated

import numpy as np
from fastapi import FastAPI, Query, Request
from fastapi.responses import JSONResponse, StreamingResponse
from models import Order, Price

import majula
from majula.errors import NoProvider


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with majula.connect() as app.state.client:
        yield


app = FastAPI(lifespan=lifespan)


@app.exception_handler(majula.MajulaError)
async def failed(request: Request, error: majula.MajulaError) -> JSONResponse:
    status = 503 if isinstance(error, NoProvider) else error.status  # its own 404 would blame the visitor
    return JSONResponse(error.to_dict(), status)


@app.post("/quote")
async def quote(order: Order) -> Price:
    return await app.state.client.call("quote", order, type=Price)


@app.get("/forecast/{item}")
async def forecast(item: str, weeks: Annotated[int, Query(ge=1, le=52)] = 3) -> list[int]:
    return (await app.state.client.call("forecast", {"item": item, "weeks": weeks}, type=np.ndarray)).tolist()


@app.get("/advice/{item}")
async def advice(item: str) -> StreamingResponse:
    words = app.state.client.stream("advise", {"item": item}, type=str)
    first = await anext(words, "")  # before the status leaves, so that a failure can still change it

    async def all_words() -> AsyncIterator[str]:
        async with aclosing(words):
            yield first
            async for word in words:
                yield word

    return StreamingResponse(all_words(), media_type="text/plain")
