"""Compare `aftercommit mirror verify` with exporting both tables with psql.

`cargo xtask bench verify` starts PostgreSQL and runs this script.
docs/internals/benchmark-method.md describes the method.
"""

import argparse
import json
import os
import subprocess
import sys
import time
from pathlib import Path
from statistics import median
from tempfile import TemporaryDirectory

from harness import wait
from mirror import empty_copy

MAX_RATIO = 2
MAX_MEBIBYTES = 100

ROWS = """
INSERT INTO {table}
SELECT id, 'product ' || id, repeat(md5(id::text), 2), id % 1000000 / 100.0, at, at, at, id % 3 = 0
FROM generate_series(1, {rows}) AS id, to_timestamp(1.5e9 + id * 123.456789) AS at"""


def export(tables: dict[str, str], folder: Path) -> float:
    """Return the seconds that psql takes to write the tables to files, one after the other."""
    start = time.monotonic()
    for table, url in tables.items():
        subprocess.run([os.environ["PSQL"], "-Xq", url, "-c", f"\\copy {table} TO '{folder / table}'"], check=True)
    return time.monotonic() - start


def verify(command: list[str], rows: int) -> tuple[float, float]:
    """Return the seconds and the peak MiB of a comparison that finds every row equal."""
    start = time.monotonic()
    peak = 0.0
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL) as process:

        def has_ended() -> bool:
            nonlocal peak
            # The resource usage of a child would include the memory of this script, from before `exec`.
            for line in Path(f"/proc/{process.pid}/status").read_text().splitlines():
                if line.startswith("VmHWM:"):
                    peak = int(line.split()[1]) / 1024
            return process.poll() is not None

        wait("the comparison", has_ended)
        seconds = time.monotonic() - start
        result = json.loads(process.communicate()[0])
    if result["exitCode"] != 0 or result["mirrors"][0]["originalRows"] != rows:
        sys.exit(f"the comparison failed: {result}")
    return seconds, peak


def measure(program: str, rows: int, rounds: int) -> list[tuple[float, float, float]]:
    """Return each round's seconds of the comparison and of the export, and the comparison's peak MiB."""
    with empty_copy() as (original_url, original), empty_copy() as (copy_url, copy), TemporaryDirectory() as name:
        for database, table in (original, "products"), (copy, "products_copy"):
            database.execute(ROWS.format(table=table, rows=rows))
            database.execute(f"VACUUM ANALYZE {table}")
        copy.execute("CHECKPOINT")
        folder = Path(name)
        config = folder / "mirror.toml"
        config.write_text('consumer = "mirror"\nsource = "shop.public.products"\nmirror = "products_copy"\n')
        urls = ["--original", original_url, "--database", copy_url]
        command = [program, "mirror", "verify", "--json", "--config", str(config), *urls]
        tables = {"products": original_url, "products_copy": copy_url}
        export(tables, folder)
        results = []
        for number in range(1, rounds + 1):
            # Reversed in even rounds, so that a drift of the machine affects both sides.
            first = export(tables, folder) if number % 2 else None
            seconds, peak = verify(command, rows)
            exported = first or export(tables, folder)
            print(f"round {number}: verify {seconds:.2f} s in {peak:.0f} MiB, psql {exported:.2f} s", flush=True)
            results.append((seconds, exported, peak))
        return results


def main() -> None:
    parser = argparse.ArgumentParser(prog="cargo xtask bench verify", description=__doc__, allow_abbrev=False)
    parser.add_argument("--rows", type=int, default=1_000_000, help="default: %(default)s")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    parser.add_argument("--program", metavar="FILE", help="the aftercommit program; default: a new release build")
    options = parser.parse_args()
    if options.rows < 1 or options.rounds < 1:
        parser.error("a measurement needs at least one row and one round")
    results = measure(options.program, options.rows, options.rounds)
    ratios = [seconds / exported for seconds, exported, _ in results]
    peak = max(peak for _, _, peak in results)
    verdicts = {
        f"time {median(ratios):.2f} ({min(ratios):.2f}-{max(ratios):.2f}), required <= {MAX_RATIO}": (
            median(ratios) <= MAX_RATIO
        ),
        f"peak memory {peak:.0f} MiB, required < {MAX_MEBIBYTES}": peak < MAX_MEBIBYTES,
    }
    for text, is_met in verdicts.items():
        print(f"{'PASS' if is_met else 'FAIL'}: {text}")
    sys.exit(0 if all(verdicts.values()) else 1)


if __name__ == "__main__":
    main()
