"""The Cache page."""

import re

import pytest
from playwright.sync_api import expect

import cluster as clusters
from browser import new_key
from test_cluster_page import create_table, fill_charts, workload


@pytest.fixture
def node(tmp_path):
    """A node that verifies signatures, and whose cache no other test has used."""
    cluster = clusters.start(clusters.started_nodes(tmp_path, 1))
    yield cluster
    cluster.kill()


def test_cache_page_enables_http_caching_for_the_root_key_and_shows_the_hit_rate(console, node):
    client = node.client()
    page = console.connect(node, "/cache", key=new_key(node))
    expect(page.get_by_text("No read has used the cache")).to_be_visible()
    expect(page.get_by_text("No tables yet")).to_be_visible()
    for name in ["customers", "orders", "sessions"]:
        create_table(client, name)
    page.reload()
    console.click("Change caching of orders")
    console.click("Save")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("Access denied")
    console.check("cache-denied")
    console.click("Cancel")

    page.get_by_role("button", name="Sign out").click()
    console.sign_in(node.access_key, node.secret_key)
    console.click("Change caching of orders")
    page.get_by_label("Cache HTTP reads").check()
    page.get_by_role("dialog").get_by_label("Consistency level").select_option("Bounded")
    console.click("Save")
    expect(page.get_by_role("row", name="orders")).to_contain_text(re.compile("Cached.*Bounded"))
    with workload(client, "orders", "order-7", keys=300):
        chart = page.get_by_role("img", name=re.compile(r"Hit rate: between \S+ and [1-9]"))
        expect(chart).to_be_visible()
        expect(page.get_by_text("are saved")).to_be_hidden()
        fill_charts(page, 60)
        console.check("cache")
    page.get_by_role("radio", name="1 h").check()
    expect(page).to_have_url(re.compile("range=1h"))
