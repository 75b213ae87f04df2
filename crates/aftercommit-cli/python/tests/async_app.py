"""An asynchronous worker with every form of handler, which reports what it does on stdout."""

import asyncio
import os
import sys
from functools import cache

from aftercommit import AsyncBus, Refused
from aftercommit.sqlalchemy import AsyncSQLAlchemy
from pydantic import BaseModel
from sqlalchemy.ext.asyncio import create_async_engine

engine = create_async_engine(os.environ["DATABASE_URL"].replace("postgres:", "postgresql+asyncpg:"))
bus = AsyncBus(AsyncSQLAlchemy(engine), schema="async_app")
refused = {}


@bus.event("ticks", "tick.counted", key=None)
class Counted(BaseModel):
    zone: str
    second: int


@bus.cron("clock", "* * * * * *", zone="Asia/Tokyo")
async def tick(at, db):
    await bus.append(Counted(zone=at.strftime("%z"), second=int(at.timestamp())), db)


@bus.handler("strict")
async def refuse(events: list[Counted], db):
    # A series of refusals would count as an outage, and leave no dead letter.
    if refused.setdefault("first", events[0]) in events:
        raise Refused("this tick is not wanted")


@cache
def input_closed():
    return asyncio.create_task(asyncio.to_thread(sys.stdin.read))


@bus.external("api")
async def call(event: Counted, message):
    print("called", event.zone, message.idempotency_key.split(":")[0], flush=True)
    await asyncio.shield(input_closed())
    return "receipt"


@call.commit
async def commit(event, receipt, db):
    print("committed", receipt, flush=True)
