"""The Regions page, with links, replication backlog and conflicts, and a table's Replicas tab."""

import json
import re

import pytest
from playwright.sync_api import expect

import three_regions
import two_regions
from browser import MARKUP
from two_regions import TABLE


def key(writer, number):
    return {"writer": {"S": writer}, "number": {"N": str(number)}}


def test_regions_page_of_stator_dev_explains_how_to_link_a_region(console, one_node):
    page = console.connect(one_node, "/regions")
    expect(page.get_by_text("stator demo --regions 2")).to_be_visible()
    console.check("regions-single")


def test_regions_page_shows_the_backlog_of_a_cut_link_and_the_conflicts_after_it_heals(console, tmp_path):
    with two_regions.started(tmp_path) as (home, away):
        page = console.connect(home.cluster, "/regions")
        expect(page.get_by_text("us-east-1 is not linked to another region")).to_be_visible()
        two_regions.link(home, away)
        expect(page.get_by_text("No eventually consistent global tables")).to_be_visible()
        two_regions.make_table(home, away)
        page.reload()
        expect(page.get_by_text(f"No recent conflicts in {TABLE}")).to_be_visible()

        here, there = home.client(), away.client()
        keys = [key("checkout", 1041), key("checkout", 1042), key("warehouse", 77)]
        for region in (home, away):
            region.proxy.cut()
        # The first items are large, so that finding the last one takes several replies.
        for client, note in ((there, "x" * 300_000), (here, "shipped")):
            for item in keys[:2]:
                client.put_item(TableName=TABLE, Item=item | {"note": {"S": note}})
        there.put_item(TableName=TABLE, Item=keys[2] | {MARKUP: {"S": MARKUP}, "total": {"N": "9" * 38}})
        here.delete_item(TableName=TABLE, Key=keys[2])
        expect(page.get_by_text("eu-west-1 does not respond")).to_be_visible()
        expect(page.get_by_text("3 changes", exact=True)).to_be_visible()
        console.check("regions-unreachable")

        for region in (home, away):
            region.proxy.heal()
        expect(page.get_by_text("0 changes", exact=True)).to_be_visible()
        expect(page.get_by_text(re.compile(r"ms round trip"))).to_be_visible()
        expect(page.get_by_role("row").filter(has_text=re.compile("eu-west-1.*us-east-1"))).to_have_count(3)
        console.check("regions")
        page.get_by_role("row", name="warehouse").get_by_role("button", name="Show lost item").click()
        expect(page.get_by_role("dialog")).to_contain_text(json.dumps(MARKUP))
        expect(page.get_by_role("dialog")).to_contain_text("9" * 38)
        console.check("regions-lost-item")

        arn = here.describe_table(TableName=TABLE)["Table"]["TableArn"]
        statement = {"Effect": "Deny", "Principal": "*", "Action": "dynamodb:Scan", "Resource": arn}
        policy = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        here.put_resource_policy(ResourceArn=arn, Policy=policy)
        page.reload()
        expect(page.get_by_role("alert")).to_contain_text("Access denied")


@pytest.mark.slow
def test_replicas_tab_starts_and_ends_strong_and_eventual_global_tables(console, tmp_path):
    with three_regions.linked(tmp_path) as (home, replica, witness):
        three_regions.create_table(home, "accounts")
        three_regions.put(home, "accounts", "a")
        page = console.connect(home.cluster, "/tables/accounts/replicas")
        dialog, add = page.get_by_role("dialog"), page.get_by_role("button", name="Add replicas")

        def expect_active(region, role):
            expect(page.get_by_role("row", name=region.name)).to_contain_text(re.compile(f"{role}.*Active"))

        def delete(button):
            page.get_by_role("button", name=button).click()
            dialog.get_by_label("Type accounts to confirm").fill("accounts")
            dialog.get_by_role("button", name="Delete", exact=True).click()
            expect(page.get_by_text("No replicas")).to_be_visible()

        add.click()
        dialog.get_by_label("Consistency").select_option("Strong")
        dialog.get_by_label("Region", exact=True).select_option(replica.name)
        dialog.get_by_label(f"Make {witness.name} a witness").check()
        dialog.locator(add).click()
        expect(dialog.get_by_role("alert")).to_contain_text("Only an empty table")
        console.check("replicas-add")
        home.cluster.client().delete_item(TableName="accounts", Key={"h": {"S": "a"}})
        dialog.locator(add).click()
        expect_active(replica, "Replica")
        expect_active(witness, "Witness")
        expect(page.get_by_role("heading", name="Strongly consistent global table")).to_be_visible()
        expect(page.get_by_role("button", name=re.compile("Add replicas|Delete the replica"))).to_have_count(0)
        console.check("replicas-strong")

        three_regions.put(replica, "accounts", "b")
        page.get_by_role("navigation", name="Main").get_by_role("link", name="Regions").click()
        expect(page.get_by_text("No eventually consistent global tables")).to_be_visible()
        console.check("regions-strong")
        page.go_back()
        delete("Delete the other regions")
        assert three_regions.keys(home, "accounts", ConsistentRead=True) == ["b"]

        add.click()
        dialog.get_by_label("Region", exact=True).select_option(witness.name)
        dialog.locator(add).click()
        expect_active(witness, "Replica")
        assert three_regions.keys(witness, "accounts") == ["b"]
        console.check("replicas-eventual")
        delete(f"Delete the replica in {witness.name}")
