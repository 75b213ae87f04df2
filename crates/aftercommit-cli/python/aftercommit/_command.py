"""The commands that need a bus."""

import asyncio
import os
import subprocess
from argparse import REMAINDER, ArgumentParser
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from ._bus import AsyncBus, Bus
from ._config import config_files, environment, write_configs
from ._program import program
from ._worker import exit_code

_COMMANDS = """`worker [--url URL] [OPTIONS]` runs the handlers and the relay, with the options of `aftercommit
consume`. `config [FOLDER]` prints or writes the config files. `migrate` creates the tables and queues. Any other
command of the program, such as `status` or `dlq list`, runs with the bus's database and broker."""


def add_arguments(parser: ArgumentParser) -> None:
    parser.add_argument("command", help=_COMMANDS)
    parser.add_argument("arguments", nargs=REMAINDER, help="the command's arguments")


def run(bus: Bus[Any] | AsyncBus[Any], command: str, arguments: list[str]) -> int:
    if command == "worker":
        parser = ArgumentParser(add_help=False, allow_abbrev=False)
        parser.add_argument("--url")
        own, options = parser.parse_known_args(arguments)
        if isinstance(bus, AsyncBus):
            return asyncio.run(bus.run(*options, url=own.url))
        return bus.run(*options, url=own.url)
    if command == "config":
        if arguments:
            print(*write_configs(bus, Path(arguments[0])))
        else:
            print(*(f"# {name}\n{text}" for name, text in config_files(bus).items()), sep="\n", end="")
        return 0
    if command == "migrate":
        with TemporaryDirectory(prefix="aftercommit-") as folder:
            configs = write_configs(bus, Path(folder))
            return exit_code(subprocess.Popen([program(), command, *configs, *arguments], env=environment(bus)))
    os.execve(program(), ["aftercommit", command, *arguments], environment(bus))
