"""Writes tables with Spark in each save mode, and records what Spark reads back.

The arguments are a JDBC URL, a user, the class path of pgJDBC, and the file for the results.
"""

import os
import sys
import time
from collections.abc import Iterator
from pathlib import Path

from py4j.protocol import Py4JJavaError
from pyspark.errors import AnalysisException
from pyspark.sql import DataFrame, SparkSession

url, user, class_path, results = sys.argv[1:]
login = {"user": user, "password": os.environ["PGPASSWORD"]}
spark = (
    SparkSession.builder.master("local[2]")
    .config("spark.ui.enabled", "false")
    .config("spark.ui.showConsoleProgress", "false")
    .config("spark.sql.warehouse.dir", str(Path(results).parent))
    .config("spark.driver.extraClassPath", class_path)
    .config("spark.driver.extraJavaOptions", "-XX:TieredStopAtLevel=1")
    .getOrCreate()
)
spark.sparkContext.setLogLevel("OFF")

NULLABLE = {
    "flag": "id % 2 = 0",
    "tiny": "cast(id % 256 - 128 AS tinyint)",
    "small": "cast(-id % 32768 AS smallint)",
    "medium": "cast(2147483647 - id AS int)",
    "big": "9223372036854775807 - id",
    "single": "cast(id / 7 AS float)",
    "ratio": "CASE id % 10 WHEN 1 THEN 1e300 WHEN 2 THEN -1e-300 ELSE id / 3 END",
    "price": "cast(id / 4 - 3 AS decimal(12, 2))",
    "exact": "cast(concat(id, '12345678901.123456789012345678') AS decimal(38, 18))",
    "Full Name": r"repeat('Zoë \'日本\' \\ \"\n', cast(id % 3 AS int))",
    "bytes": "unhex(repeat('00ff', cast(id % 3 AS int)))",
    "day": "date_add(DATE '1969-12-25', cast(id AS int))",
    "instant": "timestamp_micros(1767225600000000 + id * 1234567)",
    "clock": "cast(timestamp_micros(id * 1234567) AS timestamp_ntz)",
    "numbers": "array(id, NULL, -id)",
    "words": "array('a,b', '', 'NULL', NULL)",
    "prices": "array(cast(id / 4 AS decimal(12, 2)))",
    "days": "array(DATE '2026-01-02')",
}


def rows(start: int, end: int) -> DataFrame:
    """Returns rows in three partitions. Spark declares id and origin NOT NULL."""
    nullable = [
        f"if((id + {i}) % 7 = 0, NULL, {value}) AS `{name}`" for i, (name, value) in enumerate(NULLABLE.items())
    ]
    return spark.range(start, end, numPartitions=3).selectExpr("id", "'Spark' AS origin", *nullable)


def write(frame: DataFrame, mode: str, **options: str) -> None:
    frame.write.jdbc(url, "written", mode, login | options)


def read() -> DataFrame:
    return spark.read.jdbc(url, "written", column="id", lowerBound=0, upperBound=60, numPartitions=2, properties=login)


def contents(step: str) -> Iterator[str]:
    table = read()
    yield f"{step}: {table.schema.simpleString()}"
    for row in sorted(table.collect(), key=lambda row: row.id):
        yield f"{step}: {row}"


def steps() -> Iterator[str]:
    write(rows(0, 10), "errorifexists")
    yield from contents("create")
    write(rows(5, 20), "append")
    write(rows(20, 40), "append", reWriteBatchedInserts="true")
    yield from contents("append")
    yield f"filter: {read().where('flag AND price > 0 AND id IN (14, 16, 17, 18)').count()}"

    try:
        write(rows(0, 10), "errorifexists")
    except AnalysisException as error:
        yield f"errorifexists: {error.getCondition()}"
    write(rows(0, 10), "ignore")
    try:
        write(spark.range(5, numPartitions=1).selectExpr("nullif(id, 3) AS id", "'x' AS origin"), "append")
    except Py4JJavaError as error:
        yield f"NULL for id: {error.java_exception.getCause().getSQLState()}"
    yield from contents("unchanged")

    write(rows(40, 50).drop("flag"), "overwrite", truncate="true")
    yield from contents("truncate")
    write(rows(50, 60).selectExpr("id", "string(day) AS price"), "overwrite")
    yield from contents("overwrite")

    count = 100_000
    started = time.monotonic()
    write(rows(0, count), "overwrite")
    print(f"{url}: {count / (time.monotonic() - started):.0f} rows/s")
    found, checksum = read().selectExpr("count(*)", "sum(hash(*))").collect()[0]
    yield f"large: {found} rows, checksum {checksum}"


Path(results).write_text("\n".join(steps()))
spark.stop()
