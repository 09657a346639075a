"""Prints what asyncpg selects in the database whose URL is the argument. It looks up array types in the catalog."""

import asyncio
import sys

import asyncpg


async def main(url: str) -> None:
    async with asyncpg.create_pool(url, min_size=1, max_size=1) as pool:
        for row in await pool.fetch("SELECT * FROM customers WHERE id = ANY ($1) ORDER BY id", [1, 2]):
            print(row)
        print(await pool.fetch("SELECT tablename FROM pg_tables WHERE schemaname = $1 ORDER BY 1", "public"))


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1]))
