"""bloop: models, and the stream coordinator, which follows all shards and resumes from a saved token."""

import json

import boto3
import pytest
from bloop import (
    BaseModel,
    Column,
    ConstraintViolation,
    Engine,
    GlobalSecondaryIndex,
    Integer,
    String,
    TransactionCanceled,
)

from eventual import eventually


@pytest.fixture
def order(table_name):
    """The model."""

    class Order(BaseModel):
        class Meta:
            billing = {"mode": "on_demand"}
            stream = {"include": ["new", "old"]}

        customer = Column(String, hash_key=True)
        number = Column(Integer, range_key=True)
        state = Column(String)
        by_state = GlobalSecondaryIndex(projection="all", hash_key="state", range_key="number")

    Order.Meta.table_name = table_name
    return Order


@pytest.fixture
def make_engine(aws, order):
    """Creates independent engines, as separate application processes would."""

    def make():
        engine = Engine(dynamodb=boto3.client("dynamodb"), dynamodbstreams=boto3.client("dynamodbstreams"))
        engine.bind(order)
        return engine

    return make


def read(stream, count):
    """Reads the given number of stream records as key, event type, old state and new state."""
    records = []

    def is_read():
        while record := next(stream):
            old, new = record["old"], record["new"]
            one = new or old
            states = [image and image.state for image in (old, new)]
            records.append((one.customer, one.number, record["meta"]["event"]["type"], *states))
        return len(records) >= count

    eventually(is_read)
    return records


def of(customer, records):
    return [record[1:] for record in records if record[0] == customer]


def test_models_are_saved_found_and_deleted(make_engine, order):
    engine = make_engine()
    engine.save(*(order(customer="Ada", number=number, state="new") for number in range(30)))
    with pytest.raises(ConstraintViolation):
        engine.save(order(customer="Ada", number=3, state="paid"), condition=order.customer.is_(None))
    third = order(customer="Ada", number=3)
    engine.load(third, consistent=True)
    assert third.state == "new"
    late = engine.query(order, key=(order.customer == "Ada") & (order.number >= 20), consistent=True, forward=False)
    assert [one.number for one in late] == list(range(29, 19, -1))
    eventually(lambda: len(list(engine.query(order.by_state, key=order.state == "new"))) == 30)
    with engine.transaction() as transaction:
        transaction.save(order(customer="Ada", number=3, state="paid"))
        transaction.delete(order(customer="Ada", number=4), condition=order.state == "new")
    with pytest.raises(TransactionCanceled), engine.transaction() as transaction:
        transaction.delete(order(customer="Ada", number=5), condition=order.state == "paid")
    assert len(list(engine.scan(order, consistent=True))) == 29


def test_bloop_follows_a_stream_and_resumes_from_a_token(make_engine, order):
    engine = make_engine()
    stream = engine.stream(order, "trim_horizon")
    customers = [f"customer {number}" for number in range(20)]
    for customer in customers:
        one = order(customer=customer, number=1, state="new")
        engine.save(one)
        one.state = "paid"
        engine.save(one)
    records = read(stream, 40)
    for customer in customers:
        assert of(customer, records) == [(1, "insert", None, "new"), (1, "modify", "new", "paid")]
    token = json.dumps(stream.token)
    for customer in customers:
        engine.delete(order(customer=customer, number=1))
    resumed = make_engine().stream(order, json.loads(token))
    assert sorted(read(resumed, 20)) == sorted((customer, 1, "remove", "paid", None) for customer in customers)
