"""Jobs of procrastinate: `fill` makes its tables and 300 jobs, and `work` runs until none is left."""

import asyncio
import sys

import procrastinate
import psycopg

app = procrastinate.App(connector=procrastinate.PsycopgConnector())


@app.task(name="job")
async def job(number: int) -> None:
    async with await psycopg.AsyncConnection.connect() as connection:
        await connection.execute("INSERT INTO mark VALUES ('job', %s)", [number])


async def main(step: str) -> None:
    async with app.open_async():
        if step == "fill":
            await app.schema_manager.apply_schema_async()
            for number in range(300):
                await job.defer_async(number=number)
        else:
            await app.run_worker_async(wait=False, concurrency=2)


asyncio.run(main(sys.argv[1]))
