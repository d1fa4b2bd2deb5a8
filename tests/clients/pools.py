"""Requests through pools, for tests/build/pools.sh, which explains the arguments and the output."""

import sys
import threading
import time
from collections import Counter
from collections.abc import Callable
from contextlib import AbstractContextManager, closing
from pathlib import Path
from typing import Any

import psycopg
import psycopg_pool
import sqlalchemy

THREADS = 2
Borrow = Callable[[], AbstractContextManager[Any]]

stop, lifetime = Path(sys.argv[1]), int(sys.argv[2])
ROUTES = {
    "balancer": "host=127.0.0.1",
    "hosts": f"host={sys.argv[3]} target_session_attrs=read-write load_balance_hosts=random",
}
LOGIN = " user=postgres dbname=app connect_timeout=10"


def of_psycopg(conninfo: str, is_tuned: bool) -> Borrow:
    check = psycopg_pool.ConnectionPool.check_connection
    settings: dict[str, Any] = {"max_lifetime": lifetime, "check": check} if is_tuned else {}
    return psycopg_pool.ConnectionPool(conninfo, min_size=THREADS, open=True, **settings).connection


def of_sqlalchemy(conninfo: str, is_tuned: bool) -> Borrow:
    settings = {"pool_recycle": lifetime, "pool_pre_ping": True} if is_tuned else {}
    return sqlalchemy.create_engine(
        "postgresql+psycopg://", creator=lambda: psycopg.connect(conninfo), **settings
    ).connect


def of_pgbouncer(port: int) -> Borrow:
    conninfo = f"host=127.0.0.1 port={port}{LOGIN}"
    return lambda: closing(psycopg.connect(conninfo, prepare_threshold=None))


def request(name: str, borrow: Borrow) -> str:
    outcome = "failed"
    try:
        with borrow() as session:
            execute = getattr(session, "exec_driver_sql", session.execute)
            execute("SELECT 1")
            outcome = "cut"
            time.sleep(0.03)
            execute("INSERT INTO requests VALUES (%s)", (name,))
            outcome = "doubt"
            session.commit()
            outcome = "done"
    except (psycopg.Error, sqlalchemy.exc.SQLAlchemyError) as error:
        print(name, outcome, error, file=sys.stderr)
    return outcome


def work(name: str, borrow: Borrow, counts: Counter[str]) -> None:
    while not stop.exists():
        counts[request(name, borrow)] += 1
        time.sleep(0.1)


pools: dict[str, Borrow] = {}
for settings_name, tuned in [("manual", True), ("default", False)]:
    pools[f"PgBouncer/balancer/{settings_name}"] = of_pgbouncer(6432 + (not tuned))
    for route, way in ROUTES.items():
        pools[f"psycopg_pool/{route}/{settings_name}"] = of_psycopg(way + LOGIN, tuned)
        pools[f"SQLAlchemy/{route}/{settings_name}"] = of_sqlalchemy(way + LOGIN, tuned)
tallies = {name: [Counter[str]() for _ in range(THREADS)] for name in pools}
threads = [
    threading.Thread(target=work, args=(name, pools[name], counts))
    for name in pools
    for counts in tallies[name]
]
for thread in threads:
    thread.start()
for thread in threads:
    thread.join()
for pool_name, parts in tallies.items():
    total = sum(parts, Counter[str]())
    print(pool_name, *(total[outcome] for outcome in ["done", "failed", "cut", "doubt"]))
