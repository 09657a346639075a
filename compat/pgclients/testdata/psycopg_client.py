"""Prints what psycopg finds in the database whose URL is the argument."""

import datetime
import decimal
import sys
from collections.abc import Sequence

import psycopg
from psycopg.types import TypeInfo

QUERIES: Sequence[tuple[str, Sequence[object]]] = [
    ("SELECT table_name FROM information_schema.tables WHERE table_schema = %s ORDER BY 1", ["public"]),
    (
        "SELECT column_name, data_type, is_nullable::text FROM information_schema.columns"
        " WHERE table_name = %s ORDER BY ordinal_position",
        ["customers"],
    ),
    ("SELECT * FROM customers WHERE id = ANY (%s) ORDER BY id", [[1, 2]]),
    (
        "SELECT name FROM customers WHERE balance >= %s AND born < %s",
        [decimal.Decimal("12.5"), datetime.date(2000, 1, 1)],
    ),
    ("SELECT id FROM customers WHERE note = %s OR name LIKE %s ORDER BY id", ["it's", "Z%"]),
    ('SELECT * FROM "web.clicks" WHERE ratio < %s', [0.75]),
]


def main(url: str) -> None:
    with psycopg.connect(url) as conn:
        for binary in (False, True):
            for query, params in QUERIES:
                cursor = conn.execute(query, params, binary=binary, prepare=binary)
                print([(c.name, c.type_display) for c in cursor.description or []])
                for row in cursor:
                    print(row)
        print(TypeInfo.fetch(conn, "uuid"), TypeInfo.fetch(conn, "hstore"))


if __name__ == "__main__":
    main(sys.argv[1])
