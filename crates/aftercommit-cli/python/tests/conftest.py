"""The tests need an empty PostgreSQL database in DATABASE_URL, and the program in AFTERCOMMIT_PROGRAM."""

import os
from urllib.parse import urlsplit

import django
import pytest
from django.conf import settings
from drivers import DRIVERS
from shop import SECRET, Shop

collect_ignore = ["django_project"]
URL = os.environ["DATABASE_URL"]


@pytest.fixture(scope="session")
def file(tmp_path_factory):
    path = tmp_path_factory.mktemp("database") / "a shop é.db"
    url = urlsplit(URL)
    postgres = {"NAME": url.path[1:], "HOST": url.hostname, "PORT": url.port, "USER": url.username}
    settings.configure(
        DATABASES={
            "default": {"ENGINE": "django.db.backends.postgresql", "PASSWORD": url.password} | postgres,
            "file": {"ENGINE": "django.db.backends.sqlite3", "NAME": path},
        }
    )
    django.setup()
    return path


@pytest.fixture(scope="session", params=DRIVERS)
def driver(request, file):
    driver = DRIVERS[request.param](URL, file)
    bus = driver.bus()
    driver.run(bus.migrate())
    columns = "id serial PRIMARY KEY, name text, once integer UNIQUE DEFERRABLE INITIALLY DEFERRED"
    if bus.store.is_sqlite:
        columns = "id integer PRIMARY KEY, name text, once integer"
    driver.run(bus.store.run(f"CREATE TABLE IF NOT EXISTS effects ({columns})"))
    yield driver
    driver.close()


@pytest.fixture
def shop(driver, monkeypatch):
    monkeypatch.setenv("AFTERCOMMIT_SECRET", SECRET)
    shop = Shop(driver)
    driver.run(shop.harness.clear())
    shop.rows("DELETE FROM effects")
    return shop
