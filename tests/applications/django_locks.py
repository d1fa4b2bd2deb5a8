"""Django's ways to lock: `migrate` makes the tables, and in `race` three threads compete."""

import os
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import django
from django.conf import settings
from django.core.management import call_command
from django.db import connection, transaction

THREADS = 3
together = threading.Barrier(THREADS, timeout=60)


def mark(what: str, number: int) -> None:
    with connection.cursor() as cursor:
        cursor.execute("INSERT INTO mark VALUES (%s, %s)", [what, number])


def compete(_thread: int) -> None:
    # Models can be imported only after django.setup().
    import pglock
    from django.contrib.auth.models import User

    for number in range(30):
        together.wait()
        with pglock.advisory("leader", timeout=0) as is_leader:
            if is_leader:
                mark("leader", number)
            together.wait()
        _, is_new = User.objects.get_or_create(username=f"user{number}")
        if is_new:
            mark("created", number)
        with transaction.atomic():
            counter = User.objects.select_for_update().get(username="user0")
            counter.last_name = str(int(counter.last_name or 0) + 1)
            counter.save()
            mark("counted", int(counter.last_name))


database = {"ENGINE": "django.db.backends.postgresql", "NAME": os.environ["PGDATABASE"]}
settings.configure(
    INSTALLED_APPS=["django.contrib.auth", "django.contrib.contenttypes", "pgactivity", "pglock"],
    DATABASES={"default": database},
)
django.setup()
if sys.argv[1] == "migrate":
    call_command("migrate")
else:
    with ThreadPoolExecutor(THREADS) as threads:
        list(threads.map(compete, range(THREADS)))
