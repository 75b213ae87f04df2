"""Extends the flush that follows each `TransactionTestCase` to the inbox and outbox."""

from typing import Any

from django.core.management.commands import flush

from ....testing import Harness
from ... import configured


class Command(flush.Command):
    def handle(self, *_: str, **options: Any) -> None:
        super().handle(**options)
        bus, alias = configured()
        # Django does not report whether its question was answered with yes.
        if options["database"] == alias and not options["interactive"]:
            Harness(bus).clear()
