"""Runs the tests' requests in DuckDB."""

import json
import sysconfig
from pathlib import Path
from typing import Any

import duckdb
from driver import Request, Rows, json_rows, serve

# How a filter's value becomes a value of the column's type. Other types are cast from text.
LITERALS = {
    "BLOB": "unhex({})",
    "DATE": "DATE '1970-01-01' + {}::INTEGER",
    "TIME": "TIME '00:00' + to_microseconds({}::BIGINT)",
    "TIMESTAMP": "make_timestamp({}::BIGINT)",
    "TIMESTAMP WITH TIME ZONE": "make_timestamptz({}::BIGINT)",
}


def quote(value: Any) -> str:
    if value is None:
        return "NULL"
    text = value if isinstance(value, str) else json.dumps(value)
    literals = ["'" + part.replace("'", "''") + "'" for part in text.split("\0")]
    return literals[0] if len(literals) == 1 else "(" + " || chr(0) || ".join(literals) + ")"


def identifier(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


def connect() -> duckdb.DuckDBPyConnection:
    db = duckdb.connect(config={"autoinstall_known_extensions": False, "threads": 1})
    packages = Path(sysconfig.get_path("purelib"))
    for name in ("avro", "httpfs", "iceberg"):
        (extension,) = packages.glob(f"duckdb_extension_{name}/extensions/*/*.duckdb_extension")
        db.execute(f"LOAD {quote(str(extension))}")
    return db


class Engine:
    """A database to which each request's catalog is attached as "lake"."""

    def __init__(self) -> None:
        self.db = connect()
        self.uri: str | None = None

    def attach(self, request: Request) -> str:
        """Returns the SQL that names the request's table."""
        properties = request["catalog"]
        # A database that has used another catalog can still send requests to that one.
        if self.uri not in (None, properties.get("uri")):
            self.db.close()
            self.db = connect()
        self.uri = properties.get("uri")
        self.db.execute("DETACH DATABASE IF EXISTS lake")
        if "s3.access-key-id" in properties:
            self.db.execute(f"""CREATE OR REPLACE SECRET store (TYPE s3, URL_STYLE 'path', USE_SSL false,
                KEY_ID {quote(properties["s3.access-key-id"])},
                SECRET {quote(properties["s3.secret-access-key"])},
                REGION {quote(properties["s3.region"])},
                ENDPOINT {quote(properties["s3.endpoint"].removeprefix("http://"))})""")
        if "uri" not in properties:
            return f"iceberg_scan({quote(request['table'])})"

        login = "AUTHORIZATION_TYPE 'none'"
        if "credential" in properties:
            user, _, password = properties["credential"].partition(":")
            login = f"CLIENT_ID {quote(user)}, CLIENT_SECRET {quote(password)}"
        self.db.execute(f"ATTACH '' AS lake (TYPE iceberg, ENDPOINT {quote(properties['uri'])}, {login})")
        namespace, _, name = request["table"].rpartition(".")
        return f"lake.{identifier(namespace)}.{identifier(name)}"

    def condition(self, table: str, request: Request) -> str:
        if "filter" not in request:
            return "true"
        condition = request["filter"]
        column = ".".join(identifier(part) for part in condition["column"].split("."))
        if condition["op"] == "null":
            return f"{column} IS NULL"
        kind = self.db.execute(f"DESCRIBE SELECT {column} FROM {table}").fetchall()[0][1]
        literal = LITERALS.get(kind, "{}::" + kind).format(quote(condition["value"]))
        return f"{column} {condition['op']} {literal}"

    def query(self, statement: str) -> Rows:
        return json_rows(self.db.execute(statement).to_arrow_table())

    def read(self, request: Request) -> Rows:
        table = self.attach(request)
        return self.query(f"SELECT * FROM {table} WHERE {self.condition(table, request)}")

    def sql(self, request: Request) -> Rows:
        return self.query(request["sql"].replace("{table}", self.attach(request)))

    def create(self, request: Request) -> None:
        table = self.attach(request)
        properties = ", ".join(f"{quote(k)} = {quote(v)}" for k, v in request.get("properties", {}).items())
        options = f"WITH ({properties})" if properties else ""
        self.db.execute(f"CREATE SCHEMA IF NOT EXISTS {table.rpartition('.')[0]}")
        self.db.execute(f"CREATE TABLE {table} (id BIGINT NOT NULL, name VARCHAR) {options}")

    def append(self, request: Request) -> None:
        values = ", ".join(f"({row['id']}, {quote(row['name'])})" for row in request["rows"])
        table = self.attach(request)
        self.db.execute(f"INSERT INTO {table} (id, name) VALUES {values}")

    def double(self, request: Request) -> None:
        table = self.attach(request)
        self.db.execute(f"INSERT INTO {table} SELECT * FROM {table}")

    def delete(self, request: Request) -> None:
        table = self.attach(request)
        self.db.execute(f"DELETE FROM {table} WHERE {self.condition(table, request)}")

    def add_column(self, request: Request) -> None:
        table = self.attach(request)
        self.db.execute(f"ALTER TABLE {table} ADD COLUMN {identifier(request['column'])} VARCHAR")

    def rename(self, request: Request) -> None:
        name = request["to"].rpartition(".")[2]
        table = self.attach(request)
        self.db.execute(f"ALTER TABLE {table} RENAME TO {identifier(name)}")

    def drop(self, request: Request) -> None:
        table = self.attach(request)
        self.db.execute(f"DROP TABLE {table}")


if __name__ == "__main__":
    engine = Engine()
    serve(
        {
            "read": engine.read,
            "sql": engine.sql,
            "create": engine.create,
            "append": engine.append,
            "double": engine.double,
            "delete": engine.delete,
            "add-column": engine.add_column,
            "rename": engine.rename,
            "drop": engine.drop,
        }
    )
