"""Prints the models that Django's inspectdb writes for the database whose URL is the argument."""

import sys
from urllib.parse import urlsplit

import django
from django.conf import settings
from django.core.management import call_command


def main(url: str) -> None:
    parts = urlsplit(url)
    database = {
        "ENGINE": "django.db.backends.postgresql",
        "NAME": parts.path.lstrip("/"),
        "USER": parts.username,
        "PASSWORD": parts.password,
        "HOST": parts.hostname,
        "PORT": parts.port,
    }
    settings.configure(DATABASES={"default": database})
    django.setup()
    call_command("inspectdb")


if __name__ == "__main__":
    main(sys.argv[1])
