"""Compare the Python and Node packages with hand-written handlers on the same driver, server and program."""

import argparse
import json
import os
import shutil
import subprocess
import sys
import time
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import psycopg
from harness import RATE_UNIT, Cell, Run, alternate, new_database, print_table, print_verdicts, ratios, scalar, wait

APPLICATIONS = Path(__file__).with_name("packages")
DRIVERS = ("psycopg", "sqlalchemy", "pg", "drizzle")
CELLS = [f"{driver}{suffix}" for driver in DRIVERS for suffix in ("", "-batch")]
KEYS = 1000
# A batch run needs more messages to last as long.
BATCH_SCALE = 10

# What the packages derive, as a user would write it.
CONFIG = """
consumer = "bench"
topics = "orders"
relay = true
lanes = 4
max_batch = {max_batch}
secret = "${{AFTERCOMMIT_SECRET}}"

[on."order.placed"]
post = "${{HANDLER_URL}}"
"""


def application(driver: str) -> list[str]:
    if driver in ("psycopg", "sqlalchemy"):
        return [os.environ["PACKAGE_PYTHON"], str(APPLICATIONS / "application.py")]
    # Only a module in the package's folder can import it by its name.
    return ["node", str(shutil.copy(APPLICATIONS / "application.ts", os.environ["NODE_PACKAGE"]))]


def measure(program: str, side: str, cell: str, messages: int) -> Run:
    driver, _, form = cell.partition("-")
    total = messages * BATCH_SCALE if form else messages
    with new_database() as url, psycopg.connect(url, autocommit=True) as database, TemporaryDirectory() as folder:
        config = Path(folder) / "bench.toml"
        config.write_text(CONFIG.format(max_batch=100 if form else 1))
        variables = os.environ | {
            "DATABASE_URL": url,
            "AFTERCOMMIT_DATABASE_URL": f"{url}?schema=aftercommit",
            "AFTERCOMMIT_BROKER_URL": f"{url}?schema=aftercommit",
            "AFTERCOMMIT_PROGRAM": program,
            "AFTERCOMMIT_SECRET": "whsec_YSBzZWNyZXQgb25seSBmb3IgdGhlIGJlbmNobWFyaw==",
            "PYTHONPATH": os.environ["PYTHON_PACKAGE"],
        }
        database.execute("CREATE TABLE effects (id bigserial PRIMARY KEY, order_id bigint, sku text)")
        lines = "".join(json.dumps({"id": n, "sku": f"sku-{n % KEYS}"}) + "\n" for n in range(total))
        run = partial(subprocess.run, env=variables, check=True, capture_output=True, text=True)
        run([program, "migrate", "--config", config])
        publish = ["publish", "-", "--config", str(config), "--type", "order.placed", "--id", "/id", "--key", "/sku"]
        run([program, *publish], input=lines)
        database.execute("CHECKPOINT")

        def handled() -> int:
            if process.poll() is not None:
                sys.exit(f"the application exited: {log.read_text()}")
            return int(scalar(database, "SELECT coalesce(max(id), 0) FROM effects"))

        log = Path(folder) / "log"
        command = [*application(driver), side, driver, form or "single", str(config)]
        with log.open("w") as stderr, subprocess.Popen(command, env=variables, stderr=stderr) as process:
            try:
                # The first tenth warms both processes up.
                wait("the warm-up", lambda: handled() >= total // 10, interval=0.02)
                first = handled()
                start = time.monotonic()
                wait("the last message", lambda: handled() >= total, interval=0.02)
                seconds = time.monotonic() - start
            finally:
                process.terminate()
        if scalar(database, "SELECT ARRAY[count(*), count(DISTINCT order_id)] FROM effects") != [total, total]:
            sys.exit("a message was lost or handled twice")
        return {"rate": (total - first) / seconds}


def main() -> None:
    parser = argparse.ArgumentParser(prog="cargo xtask bench packages", description=__doc__, allow_abbrev=False)
    parser.add_argument("--messages", type=int, default=4000, help="ten times as many in batches; default: %(default)s")
    parser.add_argument("--rounds", type=int, default=5, help="default: %(default)s")
    parser.add_argument("--cells", default=",".join(CELLS), help="default: %(default)s")
    parser.add_argument("--program", metavar="FILE", help="the aftercommit program; default: a new release build")
    options = parser.parse_args()
    cells = options.cells.split(",")
    if options.messages < KEYS or options.rounds < 1 or not set(cells) <= set(CELLS):
        parser.error(f"a measurement needs at least {KEYS} messages, one round, and cells among {', '.join(CELLS)}")
    passed = True
    for cell in cells:
        print(f"\n{cell}")
        sides = {side: partial(measure, options.program, side, cell, options.messages) for side in ("package", "plain")}
        runs = alternate(sides, options.rounds)
        compared = ratios(runs["package"], runs["plain"])
        print_table(runs | {"ratio": compared}, {"rate": "messages/s"})
        passed &= print_verdicts(compared, {"rate": Cell(cell, RATE_UNIT, required=0.9, goal=1)})
    sys.exit(0 if passed else 1)


if __name__ == "__main__":
    main()
