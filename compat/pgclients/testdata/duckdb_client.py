"""Prints what DuckDB's PostgreSQL extension finds in the database whose URL is the argument."""

import pathlib
import sys

import duckdb
import duckdb_extension_postgres_scanner as package

QUERIES = [
    "SELECT schema, name, column_names, column_types FROM (SHOW ALL TABLES) ORDER BY ALL",
    "SELECT table_name, constraint_text FROM duckdb_constraints() WHERE schema_name = 'public' ORDER BY ALL",
    "SELECT * FROM db.customers ORDER BY id",
    "SELECT * FROM db.spent ORDER BY item",
    "SELECT count(*) FROM db.customers",
    "SELECT name FROM db.customers WHERE born = DATE '1996-02-29' AND joined = TIMESTAMPTZ '2026-01-02 12:04:05'",
    "SELECT name FROM db.customers WHERE id IN (2, 5) AND country = 'DE' AND balance < 0",
    'SELECT url, item FROM db."web.clicks" JOIN db."OrderLines" ON n = line ORDER BY ALL',
    "SELECT * FROM postgres_query('db', 'SELECT max(joined) FROM customers')",
]


def main(url: str) -> None:
    conn = duckdb.connect(config={"autoinstall_known_extensions": False})
    conn.load_extension(str(next(pathlib.Path(package.__path__[0]).rglob("*.duckdb_extension"))))
    conn.execute("SET TimeZone = 'Asia/Tokyo'")
    conn.execute(f"ATTACH '{url}' AS db (TYPE postgres, READ_ONLY)")
    for query in QUERIES:
        print(conn.execute(query).fetchall())


if __name__ == "__main__":
    main(sys.argv[1])
