import os
from urllib.parse import urlsplit

url = urlsplit(os.environ["DATABASE_URL"])
postgres = {"NAME": url.path[1:], "HOST": url.hostname, "PORT": url.port, "USER": url.username}
DATABASES = {"default": {"ENGINE": "django.db.backends.postgresql", "PASSWORD": url.password} | postgres}
if os.environ["SHOP_DATABASE"] == "sqlite":
    DATABASES = {"default": {"ENGINE": "django.db.backends.sqlite3", "NAME": os.environ["SHOP_FOLDER"] + "/shop.db"}}
DATABASES["default"]["ATOMIC_REQUESTS"] = True

SECRET_KEY = "only for tests"
INSTALLED_APPS = ["aftercommit.django", "shop"]
MIDDLEWARE = ["django.middleware.csrf.CsrfViewMiddleware"]
ROOT_URLCONF = "shop.urls"
AFTERCOMMIT_BUS = "shop.events:bus"
