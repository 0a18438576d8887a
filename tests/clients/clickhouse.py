"""Runs statements in ClickHouse's engine (chdb) against a ZooKeeper server, and checks their results.

Usage: clickhouse.py HOST:PORT SCENARIO...

For each statement, the program prints a name, waits for a line of input or for the end of the input, runs the
statement, and prints a line with its number of requests and its milliseconds. It fails if ClickHouse loses its session.

ClickHouse contacts only that address, and a bucket that this program serves on loopback.
"""

import importlib
import importlib.util
import os
import sys
import tempfile
import threading
import time
from contextlib import closing
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

FILES = 100
# Only a hang reaches it. The tests recognize the session by this timeout.
LIMIT_MS = 110_000

CONFIG = """<clickhouse>
    <zookeeper>
        <node><host>{host}</host><port>{port}</port></node>
        <session_timeout_ms>{limit_ms}</session_timeout_ms>
        <operation_timeout_ms>{limit_ms}</operation_timeout_ms>
        <connection_timeout_ms>{limit_ms}</connection_timeout_ms>
    </zookeeper>
    <keeper_map_path_prefix>/clickhouse/maps</keeper_map_path_prefix>
    <backups><allowed_path>{directory}</allowed_path></backups>
    <s3><use_environment_credentials>false</use_environment_credentials><region>us-east-1</region></s3>
    <send_crash_reports><enabled>false</enabled></send_crash_reports>
</clickhouse>"""


class Bucket(BaseHTTPRequestHandler):
    """An S3 bucket with the files 000.csv, 001.csv and so on. Each contains its number."""

    def do_GET(self) -> None:
        if "list-type" in self.path:
            entry = "<Contents><Key>{0:03}.csv</Key><Size>3</Size><ETag>{0:03}</ETag></Contents>"
            body = f"<ListBucketResult>{''.join(map(entry.format, range(FILES)))}</ListBucketResult>"
        else:
            body = Path(self.path).stem
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        if self.command == "GET":
            self.wfile.write(body.encode())

    do_HEAD = do_GET

    def log_message(self, format: str, *args: object) -> None:
        pass


class ClickHouse:
    """The engine, with its files in `directory`."""

    def __init__(self, address: str, directory: Path) -> None:
        # The S3 client must find no proxy and no credentials, and must not ask a cloud's metadata service.
        os.environ.clear()
        os.environ.update(HOME=str(directory), AWS_EC2_METADATA_DISABLED="true", AWS_DEFAULT_REGION="us-east-1")
        host, port = address.rsplit(":", 1)
        config = directory / "config.xml"
        config.write_text(CONFIG.format(host=host, port=port, directory=directory, limit_ms=LIMIT_MS))
        # Skip the package's __init__.py. It starts and stops an engine, after which S3Queue does not work.
        package = importlib.util.find_spec("chdb")
        assert package, "chdb is not installed; run tests/setup"
        sys.modules["chdb"] = importlib.util.module_from_spec(package)
        # The module's type stubs lack `connect`.
        connect = vars(importlib.import_module("chdb._chdb"))["connect"]
        self.connection = connect(f"{directory}/data?config-file={config}")
        self.directory = directory
        # Each thread sends its own multiRead, so the number of requests would depend on the number of CPUs.
        self.query("SET max_threads = 1")

    def query(self, statement: str) -> str:
        return self.connection.query(statement, "CSV").bytes().decode().strip()

    def counter(self, event: str) -> int:
        return int(self.query(f"SELECT sum(value) FROM system.events WHERE event = '{event}'"))

    def step(self, name: str, statement: str, expected: str | None = None) -> None:
        before = self.counter("ZooKeeperTransactions")
        print(name, flush=True)
        sys.stdin.readline()
        start = time.perf_counter()
        result = self.query(statement)
        elapsed_ms = (time.perf_counter() - start) * 1000
        assert expected in (None, result), f"{name} returned {result!r} instead of {expected!r}"
        assert self.counter("ZooKeeperInit") == 1, f"{name} needed a new session"
        print(self.counter("ZooKeeperTransactions") - before, elapsed_ms, flush=True)


def create_map(engine: ClickHouse, table: str) -> None:
    definition = f"(key UInt64, value String) ENGINE = KeeperMap('/{table}') PRIMARY KEY key"
    engine.step("KeeperMap CREATE", f"CREATE TABLE {table} {definition}")


def squares(keys: range) -> str:
    return "\n".join(f'{key},"{key * key}"' for key in keys)


def keeper_map(engine: ClickHouse) -> None:
    """Fills a table, drops it, and restores it from a backup."""
    backup = f"File('{tempfile.mkdtemp(dir=engine.directory)}/backup')"
    select = "SELECT * FROM map ORDER BY key"
    create_map(engine, "map")
    engine.step("KeeperMap INSERT", "INSERT INTO map SELECT number, number * number FROM numbers(1000)")
    engine.step("KeeperMap SELECT", select, squares(range(1000)))
    engine.step("KeeperMap BACKUP", f"BACKUP TABLE map TO {backup}")
    engine.step("KeeperMap DROP", "DROP TABLE map SYNC")
    engine.step("KeeperMap RESTORE", f"RESTORE TABLE map FROM {backup}")
    assert engine.query(select) == squares(range(1000)), "the restored table differs"
    engine.step("KeeperMap DELETE", "DELETE FROM map WHERE key % 100 != 0")
    # Most of these keys are missing.
    lookup = f"SELECT * FROM map WHERE key IN {tuple(range(0, 1000, 10))} ORDER BY key"
    engine.step("KeeperMap SELECT by key", lookup, squares(range(0, 1000, 100)))
    engine.query("DROP TABLE map SYNC")


def s3_queue(engine: ClickHouse) -> None:
    """Reads each file of a bucket exactly once."""
    bucket = ThreadingHTTPServer(("127.0.0.1", 0), Bucket)
    threading.Thread(target=bucket.serve_forever, daemon=True).start()
    source = f"S3Queue('http://127.0.0.1:{bucket.server_port}/bucket/*.csv', NOSIGN, CSV)"
    settings = "mode = 'unordered', keeper_path = '/clickhouse/queues/queue', commit_on_select = 1"
    settings += ", processing_threads_num = 1"
    select = "SELECT * FROM queue ORDER BY number SETTINGS stream_like_engine_allow_direct_select = 1"
    engine.step("S3Queue CREATE", f"CREATE TABLE queue (number UInt64) ENGINE = {source} SETTINGS {settings}")
    engine.step("S3Queue SELECT", select, "\n".join(map(str, range(FILES))))
    engine.step("S3Queue SELECT again", select, "")
    engine.step("S3Queue DROP", "DROP TABLE queue SYNC")


def read_at_once(engine: ClickHouse, table: str, rows: int, value_len: int, rows_per_insert: int) -> None:
    """Fills a table with inserts that fit into jute.maxbuffer, and reads it with one multiRead."""
    create_map(engine, table)
    value = f"repeat(char(65 + key % 26), {value_len})"
    for first in range(0, rows, rows_per_insert):
        engine.query(f"INSERT INTO {table} SELECT number AS key, {value} FROM numbers({first}, {rows_per_insert})")
    select = f"SELECT count(), uniqExactIf(key, value = {value}) FROM {table}"
    engine.step(f"{table} SELECT", select, f"{rows},{rows}")


SCENARIOS = {
    "keeper_map": keeper_map,
    "s3_queue": s3_queue,
    "many_rows": partial(read_at_once, table="many_rows", rows=25_000, value_len=1, rows_per_insert=5000),
    "long_rows": partial(read_at_once, table="long_rows", rows=90, value_len=900_000, rows_per_insert=1),
}


def main() -> None:
    address, *scenarios = sys.argv[1:]
    with tempfile.TemporaryDirectory(prefix="ringkeeper-clickhouse-") as directory:
        engine = ClickHouse(address, Path(directory))
        with closing(engine.connection):
            for scenario in scenarios:
                SCENARIOS[scenario](engine)


if __name__ == "__main__":
    main()
