"""What the Python engines share: the request loop and the JSON form of rows.

iceberg.go in the parent directory describes the requests and the responses.
"""

import json
import math
import os
import sys
import traceback
import uuid
from collections.abc import Callable, Mapping
from typing import Any

import pyarrow as pa

Request = dict[str, Any]
Rows = list[dict[str, Any]]
Operation = Callable[[Request], Rows | None]

RESPONSE_DESCRIPTOR = 3


def serve(operations: Mapping[str, Operation]) -> None:
    """Responds to each line of standard input, until that ends."""
    with os.fdopen(RESPONSE_DESCRIPTOR, "w") as responses:
        for line in sys.stdin:
            request = json.loads(line)
            request.setdefault("catalog", {})
            response: dict[str, Any]
            try:
                response = {"rows": operations[request["op"]](request)}
            except Exception:  # noqa: BLE001 (the test decides which errors are expected)
                response = {"error": traceback.format_exc(limit=-3)}
            print(json.dumps(response), file=responses, flush=True)


def json_rows(table: pa.Table) -> Rows:
    """Converts an Arrow table to the rows of a response."""
    columns = {name: [json_value(value) for value in table[name]] for name in table.column_names}
    return [{name: values[row] for name, values in columns.items()} for row in range(table.num_rows)]


def json_value(scalar: pa.Scalar) -> Any:
    """Converts one value. It avoids the datetime module, whose range is smaller than Iceberg's."""
    kind = scalar.type
    if not scalar.is_valid:
        return None
    if pa.types.is_struct(kind):
        return {field.name: json_value(scalar[i]) for i, field in enumerate(kind)}
    if pa.types.is_map(kind):
        return {json_key(json_value(entry[0])): json_value(entry[1]) for entry in scalar.values}
    if pa.types.is_list(kind) or pa.types.is_large_list(kind):
        return [json_value(element) for element in scalar.values]
    if pa.types.is_temporal(kind):
        return scalar.value
    if pa.types.is_decimal(kind):
        return format(scalar.as_py(), "f")

    value = scalar.as_py()
    if isinstance(value, bytes):
        return value.hex()
    if isinstance(value, uuid.UUID):
        return str(value)
    if isinstance(value, float) and not math.isfinite(value):
        return json.dumps(value)
    return value


def json_key(key: Any) -> str:
    return key if isinstance(key, str) else json.dumps(key, separators=(",", ":"))
