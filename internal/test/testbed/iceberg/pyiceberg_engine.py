"""Runs the tests' requests in pyiceberg."""

import pyarrow as pa
from driver import Request, Rows, json_rows, serve
from pyiceberg import expressions
from pyiceberg.catalog.rest import RestCatalog
from pyiceberg.schema import Schema
from pyiceberg.table import StaticTable, Table
from pyiceberg.types import BinaryType, FixedType, LongType, NestedField, StringType

COMPARISONS = {
    "=": expressions.EqualTo,
    "<": expressions.LessThan,
    "<=": expressions.LessThanOrEqual,
    ">": expressions.GreaterThan,
    ">=": expressions.GreaterThanOrEqual,
}


def catalog(request: Request) -> RestCatalog:
    return RestCatalog("lake", **request["catalog"])


def load(request: Request) -> Table:
    if "uri" not in request["catalog"]:
        return StaticTable.from_metadata(request["table"], request["catalog"])
    return catalog(request).load_table(request["table"])


def row_filter(table: Table, request: Request) -> expressions.BooleanExpression:
    if "filter" not in request:
        return expressions.AlwaysTrue()
    condition = request["filter"]
    column = condition["column"]
    if condition["op"] == "null":
        return expressions.IsNull(term=column)
    value = condition["value"]
    if isinstance(table.schema().find_type(column), BinaryType | FixedType):
        value = bytes.fromhex(value)
    return COMPARISONS[condition["op"]](column, value)


def read(request: Request) -> Rows:
    table = load(request)
    return json_rows(table.scan(row_filter(table, request)).to_arrow())


def create(request: Request) -> None:
    lake = catalog(request)
    lake.create_namespace_if_not_exists(request["table"].rpartition(".")[0])
    schema = Schema(NestedField(1, "id", LongType(), required=True), NestedField(2, "name", StringType()))
    lake.create_table(request["table"], schema, properties=request.get("properties", {}))


def append(request: Request) -> None:
    table = load(request)
    table.append(pa.Table.from_pylist(request["rows"], table.schema().as_arrow()))


def double(request: Request) -> None:
    table = load(request)
    table.append(table.scan().to_arrow())


def delete(request: Request) -> None:
    table = load(request)
    table.delete(row_filter(table, request))


def add_column(request: Request) -> None:
    load(request).update_schema().add_column(request["column"], StringType()).commit()


def rename(request: Request) -> None:
    catalog(request).rename_table(request["table"], request["to"])


def drop(request: Request) -> None:
    catalog(request).drop_table(request["table"])


if __name__ == "__main__":
    serve(
        {
            "read": read,
            "create": create,
            "append": append,
            "double": double,
            "delete": delete,
            "add-column": add_column,
            "rename": rename,
            "drop": drop,
        }
    )
