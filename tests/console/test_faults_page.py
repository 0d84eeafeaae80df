"""The Faults page."""

import pytest
from botocore.exceptions import ClientError
from playwright.sync_api import expect

from test_lambda import rows


def test_rule_from_the_form_throttles_the_chosen_request_until_it_is_removed(console, new_node):
    client, item = new_node.client(attempts_max=1), {"id": {"S": "one"}}
    client.create_table(
        TableName="orders",
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
    )
    client.get_waiter("table_exists").wait(TableName="orders", WaiterConfig={"Delay": 1})
    page = console.connect(new_node, "/faults")
    expect(page.get_by_text("No fault rules")).to_be_visible()
    console.click("Add rule")
    page.get_by_label("Table").fill("no such name")
    page.get_by_label("Operation").select_option("PutItem")
    page.get_by_label("Hits").select_option("nth")
    page.get_by_label("Number").fill("2")
    console.click("Add")
    expect(page.get_by_role("dialog")).to_contain_text("the table must be a table's name")
    console.check("faults-add")
    page.get_by_label("Table").fill("orders")
    console.click("Add")
    expect(rows(page, "Rules")).to_contain_text("table orders, PutItem, only match 2")

    client.put_item(TableName="orders", Item=item)
    with pytest.raises(ClientError, match="ThrottlingException"):
        client.put_item(TableName="orders", Item=item)
    expect(rows(page, "Latest hits")).to_contain_text("throttlingordersPutItem2")
    console.check("faults")
    console.click("Remove rule 1")
    expect(page.get_by_text("No fault rules")).to_be_visible()


def test_page_names_the_flag_that_a_started_node_lacks(console, secured):
    page = console.connect(secured, "/faults")
    expect(page.get_by_text("It is missing on node 1.")).to_be_visible()
    expect(page.get_by_role("button", name="Add rule")).to_be_disabled()
