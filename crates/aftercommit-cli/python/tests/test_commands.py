"""The commands, with the real program."""

import os
import subprocess
import sys
import time
from pathlib import Path
from subprocess import PIPE

import pytest

HERE = Path(__file__).parent
APP = [sys.executable, "-m", "aftercommit", "--app", "async_app:bus"]
MANAGE = [sys.executable, "-m", "django"]


def output(command, **options):
    done = subprocess.run(command, capture_output=True, text=True, check=False, **options)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout + done.stderr


def test_asynchronous_worker_finishes_its_calls_before_it_exits():
    assert "[recurring." in output([*APP, "config"], cwd=HERE)
    output([*APP, "migrate"], cwd=HERE)
    with subprocess.Popen([*APP, "worker"], cwd=HERE, stdin=PIPE, stdout=PIPE, stderr=PIPE, text=True) as worker:
        try:
            assert worker.stdout.readline() == "called +0900 api\n"
            deadline = time.monotonic() + 120
            while "is not wanted" not in output([*APP, "dlq", "list", "--consumer", "strict", "--json"], cwd=HERE):
                assert time.monotonic() < deadline
            worker.terminate()
            assert any("interrupted" in line for line in worker.stderr)
            stdout, stderr = worker.communicate(timeout=120)
        finally:
            worker.kill()
    assert worker.returncode == 0, stderr
    assert "committed receipt" in stdout


@pytest.mark.parametrize("database", ["postgres", "sqlite"])
def test_django_project_passes_its_tests(database, tmp_path):
    variables = {"DJANGO_SETTINGS_MODULE": "settings", "SHOP_DATABASE": database, "SHOP_FOLDER": str(tmp_path)}
    log = output([*MANAGE, "test", "--no-input"], cwd=HERE / "django_project", env=os.environ | variables)
    assert "Ran 5 tests" in log
