"""The Cache page."""

import re

from playwright.sync_api import expect

from browser import fill_charts, new_key
from tables import create_table, workload


def test_cache_page_enables_http_caching_for_the_root_key_and_shows_the_hit_rate(console, secured):
    client = secured.client()
    page = console.connect(secured, "/cache", key=new_key(secured))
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
    console.sign_in(secured.access_key, secured.secret_key)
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
