"""Runs a query in DuckDB with one thread, writes its rows as JSON lines, and prints its CPU time.

The arguments are the query, the output file, the time limit in seconds, and a file of JSON lines for each table.
"""
import json
import pathlib
import sys
import threading
import time

import duckdb

query, output, limit, *files = sys.argv[1:]
db = duckdb.connect(config={"threads": 1, "temp_directory": output + ".tmp"})
db.execute("SET TimeZone = 'UTC'; SET enable_progress_bar = false")
for file in set(files):
    # Without the option, DuckDB reads a record of more than 200 fields as one map.
    db.execute(f"CREATE VIEW {pathlib.Path(file).stem} AS FROM read_json('{file}', map_inference_threshold = -1)")

timer = threading.Timer(float(limit), db.interrupt)
timer.daemon = True
timer.start()
cut = False
start = time.process_time_ns()
try:
    db.execute(f"COPY ({query}\n) TO '{output}' (FORMAT json)")
except duckdb.InterruptException:
    cut = True
print(json.dumps({"CPU": time.process_time_ns() - start, "Cut": cut}))
