import sys
import time

import sqlalchemy
from sqlalchemy import orm, text

import workers
from database import engine


class Counter(orm.declarative_base()):
    __tablename__ = "counter"
    id = sqlalchemy.Column(sqlalchemy.Integer, primary_key=True)
    n = sqlalchemy.Column(sqlalchemy.Integer)


def increment():
    with orm.Session(engine) as session, session.begin():
        counter = session.get(Counter, 1)
        time.sleep(0.002)
        counter.n += 1


if sys.argv[1] == "migrate":
    Counter.metadata.create_all(engine)
    print("SQLAlchemy", sqlalchemy.__version__)
else:
    with orm.Session(engine) as session:
        session.scalar(text("SELECT n FROM counter"))
    engine.dispose()
    workers.count(increment)
