"""The service on a truck: truck.py NAME URL, with a token in PEAT_TOKEN. Its sensors are simulated."""

import asyncio
import math
import random
import sys
from contextlib import suppress

from peat_mesh import AsyncClient, NotFound

POSITION_EVERY_SECS = 5


async def report_positions(mesh: AsyncClient, truck: str) -> None:
    while True:
        position = {"lat": random.gauss(50.11, 0.01), "lon": random.gauss(8.68, 0.01)}
        await mesh.put("locations", truck, {"position": position})
        await asyncio.sleep(POSITION_EVERY_SECS)


async def record_temperatures(mesh: AsyncClient) -> None:
    unmeasured = "doc.state == 'done' && !has(doc.cargo_celsius) && !has(doc.moved_to)"
    async for order in mesh.watch("work-orders", unmeasured):
        if order.document is not None:
            # The office can delete the order at any moment.
            with suppress(NotFound):
                await mesh.patch("work-orders", order.id, {"cargo_celsius": round(random.uniform(3, 5), 1)})


async def main(truck: str, url: str) -> None:
    async with AsyncClient(url, retry_secs=math.inf) as mesh:
        await asyncio.gather(report_positions(mesh, truck), record_temperatures(mesh))


if __name__ == "__main__":
    asyncio.run(main(*sys.argv[1:]))
