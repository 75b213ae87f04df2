"""The handlers that the shared cases describe."""

from contextlib import suppress
from dataclasses import dataclass

from aftercommit import Refused
from drivers import done, entered
from pydantic import BaseModel

SECRET = "whsec_aHVudGVyMmh1bnRlcjJodW50ZXIyaHVudGVyMg=="
FAILING = "INSERT INTO effects (id, name) SELECT id, name FROM effects"


class Requested(BaseModel):
    name: str
    then: str | None = None


@dataclass
class Done:
    name: str
    note: str = ""


class Shop:
    def __init__(self, driver):
        self.driver = driver
        self.bus = bus = driver.bus()
        self.harness = driver.harness(bus)
        self.calls = []
        bus.event("jobs", "job.requested", key="name")(Requested)
        bus.event("jobs", "job.done", key=lambda event: event.name)(Done)
        bus.consumer("batch", lanes=2, ignore=["job.done"])

        @bus.handler("single")
        @driver.function
        async def single(job: Requested, db):
            await self.write(db, job.name)
            await self.act(db, job)

        @bus.handler("batch")
        @driver.function
        async def batch(jobs: list[Requested], db):
            await self.write(db, "+".join(job.name for job in jobs))

        @bus.external("external", timeout=70)
        @driver.function
        async def call(job: Requested, message):
            self.calls.append(message.idempotency_key)
            return "receipt"

        @call.commit
        @driver.function
        async def commit(job, receipt, db):
            await self.write(db, f"{job.name} {receipt}")
            await self.act(db, job)

        @bus.cron("reports", "0 3 * * *", zone="Europe/Berlin")
        @driver.function
        async def nightly(at, db):
            await self.write(db, at.isoformat())

    async def write(self, db, name):
        once = "1" if name == "deferred" else "NULL"
        await done(self.driver.execute(db, f"INSERT INTO effects (name, once) VALUES ('{name}', {once})"))

    async def act(self, db, job):
        match job.then:
            case "fail":
                raise RuntimeError("the warehouse is closed")
            case "refuse":
                raise Refused("no such product")
            case "catch":
                with suppress(Exception):
                    await done(self.driver.execute(db, FAILING))
            case "nest":
                with suppress(Exception):
                    async with entered(self.driver.nested(db)):
                        await done(self.driver.execute(db, FAILING))
            case "rollback":
                await done(self.driver.roll_back(db))
            case "append" | "append another":
                for _ in range(2):
                    await done(self.bus.append(Done(job.name, job.then), db))

    def rows(self, sql):
        for table in ("inbox_messages", "outbox_events"):
            sql = sql.replace(table, self.bus.store.table(table))
        return [" ".join(map(str, row)) for row in self.driver.run(self.bus.store.run(sql))]

    def effects(self):
        return self.rows("SELECT name FROM effects ORDER BY id")
