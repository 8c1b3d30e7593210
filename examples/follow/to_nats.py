"""Publishes changes in a stream of NATS JetStream: to_nats.py nats://localhost:4222. See docs/reference/events.md."""

import asyncio
import json
import sys

import nats

from receiver import serve


async def publish(changes):
    async with await nats.connect(sys.argv[1], allow_reconnect=False, max_reconnect_attempts=1) as connection:
        stream = connection.jetstream()
        try:
            await stream.stream_info("peat")
        except nats.js.errors.NotFoundError:
            await stream.add_stream(name="peat", subjects=["peat.>"])
        for change in changes:
            text = json.dumps(change, ensure_ascii=False, separators=(",", ":"))
            # This waits until the stream has the message.
            await stream.publish(f"peat.{change['collection']}", text.encode())


serve(lambda changes: asyncio.run(publish(changes)))
