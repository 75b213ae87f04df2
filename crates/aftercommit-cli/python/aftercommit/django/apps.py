"""Imports each app's `handlers` module, and creates the tables with Django's."""

from django.apps import AppConfig
from django.db.models.signals import pre_migrate
from django.utils.module_loading import autodiscover_modules

from . import configured


class AftercommitConfig(AppConfig):
    name = "aftercommit.django"
    label = "aftercommit"

    def ready(self) -> None:
        configured()
        autodiscover_modules("handlers")
        pre_migrate.connect(_migrate, sender=self)


def _migrate(using: str, **_: object) -> None:
    bus, alias = configured()
    if using == alias and bus.settings.get("migrate", True):
        bus.migrate()
