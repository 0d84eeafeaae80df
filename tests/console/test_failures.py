"""The console during failures: a paused node, lost replies, a broken archive, and tables that change under a page."""

import json
import re
import signal

import pytest
from playwright.sync_api import expect

import cluster as clusters
from cluster import wait_until
from tables import create_table, describe
from test_backups import RECOVERY, intercept
from test_cluster_page import partitions
from test_items import add_attribute, rows, save, stored, value

KEY = {"id": {"S": "a"}}
STREAM = {"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"}


def lose_first_reply(page, operation):
    """Lets the node execute the page's first request for `operation`, but drops the reply."""
    lost = []

    def handle(route):
        if lost:
            return route.fallback()
        lost.append(route.fetch())
        return route.abort()

    intercept(page, operation, handle)


def test_backup_views_show_a_failing_archive_and_the_unarchived_period(console, tmp_path):
    archive = tmp_path / "archive"
    options = ["--archive", str(archive), "--archive-interval", "1s"]
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1, *options))
    try:
        client = cluster.client()
        create_table(client, "orders")
        client.update_continuous_backups(TableName="orders", PointInTimeRecoverySpecification=RECOVERY)
        page = console.connect(cluster, "/tables/orders/backups")
        expect(page.get_by_role("slider")).to_be_visible()
        archive.rename(tmp_path / "moved")
        archive.touch()
        client.put_item(TableName="orders", Item=KEY)
        failure = page.get_by_role("alert").filter(has_text="The archive fails on node")
        expect(failure).to_be_visible()
        expect(page.get_by_text("Not archived yet", exact=True)).to_be_visible()
        expect(page.get_by_text("Restore the table to any second")).to_have_count(0)
        console.check("backups-archive-failing")
        page.get_by_role("navigation", name="Main").get_by_role("link", name="Backups").click()
        expect(page.get_by_role("heading", name="Backups", exact=True)).to_be_visible()
        expect(failure).to_be_visible()
    finally:
        cluster.kill()


def test_verdict_becomes_unknown_while_the_node_is_paused_although_no_request_fails(console, secured):
    # Without timeouts, only the overdue reply can change the verdict.
    console.page.add_init_script("AbortSignal.timeout = () => new AbortController().signal")
    page = console.connect(secured, "/cluster")
    healthy = page.get_by_text(re.compile("^Healthy: "))
    expect(healthy).to_be_visible()
    secured.nodes[0].process.send_signal(signal.SIGSTOP)
    expect(page.get_by_role("link", name="Cluster health: Unknown")).to_be_visible()
    expect(page.get_by_text("is slow to respond")).to_be_visible()
    expect(healthy).to_have_count(0)
    console.check("node-paused")
    secured.nodes[0].process.send_signal(signal.SIGCONT)
    expect(healthy).to_be_visible()
    expect(page.get_by_text("is slow to respond")).to_have_count(0)


@pytest.mark.parametrize("has_further_edit", [False, True])
def test_save_after_a_lost_reply_is_no_conflict(console, one_node, table_name, has_further_edit):
    client = one_node.client()
    create_table(client, table_name)
    client.put_item(TableName=table_name, Item=KEY | {"city": {"S": "Oslo"}, "name": {"S": "Ada"}})
    lose_first_reply(console.page, "UpdateItem")
    page = console.connect(one_node, f"/tables/{table_name}/items?item=a")
    value(page, "city").fill("Lagos")
    console.click("Save")
    expect(page.get_by_text("No response", exact=True)).to_be_visible()
    name = "Grace" if has_further_edit else "Ada"
    value(page, "name").fill(name)
    save(console)
    assert stored(client, table_name, KEY) == KEY | {"city": {"S": "Lagos"}, "name": {"S": name}}


def test_create_after_a_lost_reply_does_not_ask_for_another_key(console, one_node, table_name):
    create_table(one_node.client(), table_name)
    lose_first_reply(console.page, "PutItem")
    page = console.connect(one_node, f"/tables/{table_name}/items?create=1")
    value(page, "id").fill("a")
    console.click("Save")
    expect(page.get_by_text("No response", exact=True)).to_be_visible()
    save(console)


@pytest.mark.parametrize(("query", "key_type"), [("create=1&pk=a", "S"), ("item=a", "N")])
def test_editor_keeps_its_draft_and_saves_nothing_if_the_table_is_created_again(
    console, one_node, table_name, query, key_type
):
    client = one_node.client()
    create_table(client, table_name, ids=["a"])
    page = console.connect(one_node, f"/tables/{table_name}/items?{query}")
    add_attribute(console, "note", "String", "my draft")
    # A hidden tab does not poll, so the page cannot know of the new table before it saves.
    page.evaluate("Object.defineProperty(document, 'hidden', { value: true, configurable: true }); 0")
    client.delete_table(TableName=table_name)
    wait_until(lambda: table_name not in client.list_tables()["TableNames"], description="the deletion")
    create_table(client, table_name, AttributeDefinitions=[{"AttributeName": "id", "AttributeType": key_type}])
    console.click("Save")
    expect(page.get_by_role("alert")).to_contain_text("deleted and created again")
    page.evaluate("delete document.hidden; document.dispatchEvent(new Event('visibilitychange'))")
    expect(page.get_by_text("The editor still shows the old table")).to_be_visible()
    expect(value(page, "note")).to_have_value("my draft")
    assert client.scan(TableName=table_name, ConsistentRead=True)["Items"] == []
    console.check("item-table-created-again")
    page.once("dialog", lambda dialog: dialog.accept())
    console.click("Cancel")
    expect(page.get_by_text(re.compile("This table has no items|No items match"))).to_be_visible()
    console.go(f"/tables/{table_name}/items?item=a")
    expect(page.get_by_text("This item does not exist")).to_be_visible()


def test_filter_on_a_name_with_a_dot_suggests_quotes_even_after_an_empty_result(console, one_node, table_name):
    client = one_node.client()
    create_table(client, table_name)
    client.put_item(TableName=table_name, Item=KEY | {"a.b": {"S": "x"}})
    page = console.connect(one_node, f"/tables/{table_name}/items")
    expect(rows(page)).to_have_count(1)
    console.click("Add filter")
    field = page.get_by_label("Attribute of filter 1")
    field.fill("a.b")
    value(page, "filter 1").fill("x")
    console.click("Scan")
    expect(page.get_by_text("No items match")).to_be_visible()
    expect(field).to_have_accessible_description(re.compile('enter "a.b"'))
    console.check("items-filter-hint")
    field.fill('"a.b"')
    console.click("Scan")
    expect(rows(page)).to_have_count(1)
    expect(field).to_have_accessible_description("")


def test_editor_first_opened_while_the_node_is_down_loads_when_it_is_back_with_the_draft(console, secured):
    create_table(secured.client(), "orders")
    page = console.connect(secured, "/tables/orders/items?create=1")
    value(page, "id").fill("my-draft")
    secured.nodes[0].kill()
    page.get_by_role("radio", name="Plain JSON").check()
    expect(page.get_by_text("Waiting for the node")).to_be_visible()
    secured.nodes[0].start()
    expect(page.get_by_role("textbox", name="Item")).to_contain_text("my-draft")


def test_page_whose_file_is_missing_on_a_running_node_asks_for_a_reload(console, one_node):
    page = console.connect(one_node)
    page.route("**/assets/RegionsPage-*", lambda route: route.fulfill(status=404))
    console.click("Regions")
    expect(page.get_by_role("alert")).to_contain_text("could not be loaded")


def test_merge_is_offered_for_a_table_with_a_stream_and_for_its_index(console, tmp_path):
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1, "--partitions", "2"))
    try:
        keys = [{"AttributeName": "id", "KeyType": "HASH"}]
        index = {"IndexName": "by-id", "KeySchema": keys, "Projection": {"ProjectionType": "KEYS_ONLY"}}
        create_table(cluster.client(), "orders", StreamSpecification=STREAM, GlobalSecondaryIndexes=[index])
        create_table(cluster.client(), "users")
        page = console.connect(cluster, "/cluster")
        merge = page.get_by_role("button", name="Merge")
        for owner in ("orders", r"orders\W.*by-id", "users"):
            partitions(page, owner).first.check()
            expect(merge).to_be_enabled()
    finally:
        cluster.kill()


@pytest.mark.parametrize("action", ["DescribeTable", "GetResourcePolicy"])
def test_root_removes_a_policy_that_hides_the_policy_editor(console, secured, action):
    client = secured.client()
    arn = create_table(client, "orders")
    statement = {"Effect": "Deny", "Principal": "*", "Action": f"dynamodb:{action}", "Resource": arn}
    client.put_resource_policy(ResourceArn=arn, Policy=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))
    page = console.connect(secured, "/tables/orders/settings")
    expect(page.get_by_role("alert")).to_contain_text("Access denied")
    expect(page.get_by_text("Sign in with a key")).to_have_count(0)
    console.check(f"table-denied-{action}")
    console.click("Remove policy")
    console.click("Remove policy")
    expect(page.get_by_text("No policy. Only IAM policies")).to_be_visible()
    assert describe(client, "orders")["TableStatus"] == "ACTIVE"
