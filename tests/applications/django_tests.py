"""A Django project whose tests run in parallel, each process in a copy of the test database."""

import os
import sys

import django
from django.conf import settings
from django.core.management import execute_from_command_line

settings.configure(
    DATABASES={"default": {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}},
    INSTALLED_APPS=["django.contrib.contenttypes", "django.contrib.auth"],
    SECRET_KEY="for tests",
)
django.setup()

# Models need the settings.
from django.contrib.auth.models import User  # noqa: E402
from django.db import connection  # noqa: E402
from django.test import TransactionTestCase  # noqa: E402


class Signups(TransactionTestCase):
    """The subclasses run at the same time, and use the same names."""

    def test_each_connection_sees_the_last_one(self) -> None:
        for number in range(6):
            User.objects.create(username=f"user{number}")
            connection.close()
            self.assertEqual(User.objects.count(), number + 1)


class MoreSignups(Signups):
    pass


class EvenMoreSignups(Signups):
    pass


if __name__ == "__main__":
    execute_from_command_line(["manage.py", sys.argv[1], "__main__", "--parallel", "3", "--noinput"])
