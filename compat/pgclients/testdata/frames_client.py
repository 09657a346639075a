"""Prints the data frames that pandas and Polars read from the database whose URL is the argument."""

import datetime
import sys
import zoneinfo

import adbc_driver_postgresql.dbapi as adbc
import pandas as pd
import polars as pl
import sqlalchemy as sa

# connectorx cannot read an interval.
COLUMNS = (
    "id, name, country, note, age, visits, balance, score, weight, active, born, wakes, joined, updated, token,"
    " photo, profile, labels"
)


def with_pandas(url: str) -> None:
    engine = sa.create_engine(
        url.replace("postgres://", "postgresql+psycopg://"),
        isolation_level="REPEATABLE READ",
        connect_args={"options": "-c TimeZone=America/New_York"},
    )
    params = {
        "day": datetime.date(1996, 2, 29),
        "at": datetime.datetime(2026, 1, 2, 12, 4, 5, tzinfo=zoneinfo.ZoneInfo("Asia/Tokyo")),
    }
    with engine.connect() as conn:
        frames = [
            pd.read_sql_table("customers", conn).sort_values("id"),
            pd.read_sql_table("spent", conn).sort_values("item"),
            pd.read_sql(sa.text("SELECT * FROM customers WHERE born = :day AND joined = :at"), conn, params=params),
        ]
    for frame in frames:
        print(frame.dtypes.to_dict(), frame.to_dict("records"))


def with_polars(url: str) -> None:
    for query in (f"SELECT {COLUMNS} FROM customers ORDER BY id", "SELECT * FROM spent ORDER BY item"):
        for frame in (pl.read_database_uri(query, url), pl.read_database_uri(query, url, engine="adbc")):
            print(frame.schema, frame.rows())
    parts = pl.read_database_uri("SELECT id, name FROM customers", url, partition_on="id", partition_num=2)
    print(parts.sort("id").rows())


def with_adbc(url: str) -> None:
    with adbc.connect(url) as conn, conn.cursor() as cursor:
        print(conn.adbc_get_table_schema("customers"))
        # The driver lists the columns of a key in no defined order, so this table has a key of one column.
        objects = conn.adbc_get_objects(catalog_filter="ottla", db_schema_filter="public", table_name_filter="cust%")
        print(objects.read_all().to_pylist())
        cursor.execute("SELECT name, idle FROM customers WHERE born = $1", [datetime.date(1996, 2, 29)])
        print(cursor.fetchall())


def write_with_pandas(url: str) -> None:
    """By default, to_sql also writes the frame's index, and creates an index on that column."""
    engine = sa.create_engine(url.replace("postgres://", "postgresql+psycopg://"))
    pd.DataFrame({"a": [1, 2]}).to_sql("written_frame", engine)
    print(pd.read_sql_table("written_frame", engine).sort_values("index").to_dict("records"))
    with engine.begin() as conn:
        conn.execute(sa.text("DROP TABLE written_frame"))


if __name__ == "__main__":
    for read in (with_pandas, with_polars, with_adbc, write_with_pandas):
        read(sys.argv[1])
