"""`manage.py aftercommit COMMAND`"""

import sys
from argparse import ArgumentParser
from typing import Any

from django.core.management.base import BaseCommand

from ...._command import add_arguments, run
from ... import configured


class Command(BaseCommand):
    help = "Run aftercommit's worker, or another of its commands."

    def add_arguments(self, parser: ArgumentParser) -> None:
        add_arguments(parser)

    def handle(self, *_: str, **options: Any) -> None:
        bus, _alias = configured()
        if code := run(bus, options["command"], options["arguments"]):
            sys.exit(code)
