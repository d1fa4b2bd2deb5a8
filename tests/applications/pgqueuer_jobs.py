"""Jobs of pgqueuer: `fill` makes its tables and 300 jobs, and `work` runs until none is left."""

import asyncio
import sys
from datetime import timedelta

import asyncpg
from pgqueuer import AsyncpgDriver, Job, Queries, QueueManager
from pgqueuer.types import QueueExecutionMode


async def work(queries: Queries) -> None:
    manager = QueueManager(queries)
    pool = await asyncpg.create_pool(min_size=3, max_size=3)

    @manager.entrypoint("job")
    async def job(taken: Job) -> None:
        await pool.execute("INSERT INTO mark VALUES ('job', $1)", int(taken.payload or b""))

    await manager.run(timedelta(seconds=1), batch_size=2, mode=QueueExecutionMode.drain)


async def main(step: str) -> None:
    queries = Queries(AsyncpgDriver(await asyncpg.connect()))
    if step == "fill":
        await queries.install()
        for number in range(300):
            await queries.enqueue("job", str(number).encode())
    else:
        await work(queries)


asyncio.run(main(sys.argv[1]))
