"""SQLAlchemy with `xmin` as a row's version, as its manual shows.

`race` has three threads add to one row until the table `stop` has a row. Each reads and saves in
sessions of their own, so on different members. It prints the saves that were acknowledged, those
with an unknown result, and those that were stale. `alone` saves 30 times without a rival.
"""

import sys
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from sqlalchemy import FetchedValue, String, create_engine, text
from sqlalchemy.exc import DBAPIError
from sqlalchemy.orm import DeclarativeBase, Mapped, Session, mapped_column
from sqlalchemy.orm.exc import StaleDataError
from sqlalchemy.pool import NullPool

ENGINE = create_engine("postgresql+psycopg2://", poolclass=NullPool)


class Base(DeclarativeBase):
    pass


class Account(Base):
    __tablename__ = "account"
    id: Mapped[int] = mapped_column(primary_key=True)
    balance: Mapped[int]
    xmin: Mapped[str] = mapped_column(String, system=True, server_default=FetchedValue())
    __mapper_args__ = {"version_id_col": xmin, "version_id_generator": False}  # noqa: RUF012


def add_one() -> str:
    try:
        with Session(ENGINE) as session:
            if session.scalar(text("SELECT count(*) FROM stop")):
                return "stopped"
            account = session.get_one(Account, 1)
    except DBAPIError:
        return "unread"
    try:
        with Session(ENGINE) as session, session.begin():
            session.add(account)
            account.balance += 1
    except StaleDataError:
        return "stale"
    except DBAPIError:
        return "unknown"
    return "saved"


def main(step: str) -> None:
    if step == "alone":
        outcomes = Counter(add_one() for _ in range(30))
    else:
        with ThreadPoolExecutor(3) as pool:
            each = pool.map(lambda _: Counter(iter(add_one, "stopped")), range(3))
            outcomes = sum(each, Counter[str]())
    print(outcomes["saved"], outcomes["unknown"], outcomes["stale"])


main(sys.argv[1])
