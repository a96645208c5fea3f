import asyncio
import sys

import aiohttp


async def main():
    session = aiohttp.ClientSession()  # replaced by the guide's line
    async with session, session.get(sys.argv[1]) as response:
        print(await response.text())


asyncio.run(main())
