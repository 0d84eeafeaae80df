"""The Usage page."""

import pytest
from playwright.sync_api import expect

import cluster as clusters
from test_events import value
from test_functions import lambda_client
from test_lambda import create_function, rows


@pytest.fixture
def metered(tmp_path):
    """A node with a price of 1 for each write unit."""
    cluster = clusters.start(clusters.one_node(tmp_path, "--usage-interval", "1m", "--price-writes", "1000000"))
    yield cluster
    cluster.kill()


@pytest.mark.usefixtures("same_utc_day")
def test_page_lists_usage_in_total_by_day_by_name_and_by_month(console, metered):
    client, functions = metered.client(), lambda_client(metered)
    key = {
        "KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}],
        "AttributeDefinitions": [{"AttributeName": "id", "AttributeType": "S"}],
    }
    for name, count in (("carts", 2), ("orders", 3)):
        client.create_table(TableName=name, BillingMode="PAY_PER_REQUEST", **key)
        client.get_waiter("table_exists").wait(TableName=name, WaiterConfig={"Delay": 1})
        for number in range(count):
            client.put_item(TableName=name, Item={"id": {"S": str(number)}})
    create_function(functions, "totals")
    functions.invoke(FunctionName="totals")

    page = console.connect(metered, "/usage")
    expect(rows(page, "Tables")).to_have_count(2)
    expect(rows(page, "Functions")).to_have_count(1)
    expect(value(page, "Write units")).to_have_text("5")
    console.check("usage")
    page.get_by_label("By day").check()
    expect(page.get_by_role("columnheader", name="Day")).to_have_count(2)
    page.get_by_label("Name contains").fill("ord")
    expect(value(page, "Total cost")).to_have_text("3.0000")
    page.get_by_label("Month").select_option(index=1)
    expect(page.get_by_text("No usage", exact=True)).to_be_visible()
