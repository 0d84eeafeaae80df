"""The Experiments page, against `stator demo`. A demo costs most of a core, so each test walks one long path."""

import re

from playwright.sync_api import expect

from browser import MARKUP, Console

PASSED = "The check passed: no acknowledged order was lost"


def open_experiments(console, demo):
    """Opens the printed address, and waits until the demo accepts faults."""
    page = console.open(demo.url, f"/#token={demo.token}").page
    console.click("Experiments")
    expect(page.get_by_text("Run 1: running")).to_be_visible(timeout=120_000)
    return page


def button(page, name):
    return page.get_by_role("button", name=name, exact=True)


def event(page, text):
    return page.get_by_role("region", name="Events").get_by_text(text).first


def wait_for_seconds(page, count):
    """Waits until the timeline has grown by at least `count` seconds."""
    crosshair = page.get_by_role("slider", name="Time")
    for _ in range(count):
        expect(crosshair).not_to_have_attribute("aria-valuemax", crosshair.get_attribute("aria-valuemax"))


def save(console, path):
    """Saves the run, and returns a new tab that shows the file."""
    with console.page.expect_download() as download:
        console.click("Save as HTML")
    assert re.fullmatch(r"stator-experiment-[\d-]+\.html", download.value.suggested_filename)
    download.value.save_as(path)
    report = Console(console.page.context.new_page())
    report.url = path.as_uri()
    report.page.goto(report.url)
    return report


def assert_self_contained(report, path, secrets):
    text = path.read_text()
    assert not [secret for secret in secrets if secret in text]
    assert not re.search(r"url\(|@import", text)
    expect(report.page.locator("script, [src], [href]")).to_have_count(0)
    policy = report.page.locator("meta[http-equiv=Content-Security-Policy]")
    expect(policy).to_have_attribute("content", re.compile("^default-src 'none';"))
    backgrounds = set()
    for theme in ("dark", "light"):
        report.page.emulate_media(color_scheme=theme)
        backgrounds.add(report.page.evaluate("getComputedStyle(document.body).backgroundColor"))
    assert len(backgrounds) == 2
    assert not report.errors


def assert_token_is_required(console, demo):
    page = console.page
    for fragment in ("", "#token=wrong"):
        page.goto("about:blank")
        console.open(demo.url, f"/experiments{fragment}")
        expect(page.get_by_text("Open the address that the demo printed")).to_be_visible()
        expect(page.get_by_role("button")).to_have_count(0)


def kill_and_restart_by_keyboard(console):
    page = console.page
    leader = page.get_by_role("region", name=re.compile(r"^Node \d")).filter(has_text=re.compile("leader of [1-9]"))
    node = leader.first.get_attribute("aria-label").lower()
    button(page, f"Kill {node}").press("Enter")
    expect(button(page, f"Restart {node}")).to_be_focused()
    expect(button(page, f"Pause {node}")).to_be_disabled()
    expect(page.get_by_role("img", name=f"{node}: 1 fault")).to_be_visible()
    expect(event(page, f"detected that {node} is down")).to_be_visible()
    expect(page.get_by_role("img", name=re.compile("Elections: [1-9]"))).to_be_visible()
    expect(page.get_by_role("status", name="Health")).to_have_text("Degraded")
    takeover = page.get_by_text(re.compile(r"The others took over in [\d.]+ m?s"))
    for element in (takeover, button(page, "Heal all"), page.get_by_role("slider", name="Time")):
        expect(element).to_be_in_viewport(ratio=1)
    wait_for_seconds(page, 3)
    console.check("experiments")
    page.keyboard.press("Enter")
    expect(button(page, f"Kill {node}")).to_be_focused()
    expect(page.get_by_role("status", name="Health")).to_have_text("Healthy")


def test_faults_in_one_region_appear_on_the_timeline_and_in_the_saved_report(console, start_demo, tmp_path):
    demo = start_demo()
    assert_token_is_required(console, demo)
    page = open_experiments(console, demo)
    assert "token" not in page.url
    expect(page.get_by_text("stator demo --regions 2")).to_be_visible()
    wait_for_seconds(page, 5)
    kill_and_restart_by_keyboard(console)

    console.click("Pause node 2")
    expect(button(page, "Resume node 2")).to_be_visible()
    console.click("Add node")
    expect(page.get_by_text("Heal all nodes before you add one.")).to_be_visible()
    wait_for_seconds(page, 3)
    console.click("Resume node 2")
    expect(button(page, "Pause node 2")).to_be_visible()
    expect(page.get_by_role("status", name="Health")).to_have_text("Healthy")
    wait_for_seconds(page, 3)
    console.click("Isolate node 3")
    expect(button(page, "Reconnect node 3")).to_be_visible()
    wait_for_seconds(page, 3)
    console.click("Heal all")
    expect(button(page, "Isolate node 3")).to_be_visible()
    console.click("Add node")
    expect(event(page, "Node 4 has joined")).to_be_visible()
    expect(page.get_by_role("img", name="Node 4: 0 faults, added at")).to_be_visible()

    crosshair = page.get_by_role("slider", name="Time")
    crosshair.press("Home")
    crosshair.press("ArrowRight")
    expect(crosshair).to_contain_text(re.compile(r"^0:01Orders per secondAcknowledged\d+"))
    console.check("experiments-crosshair")
    crosshair.hover()
    expect(crosshair).to_contain_text(re.compile(r"^(?!0:01)\d+:\d\dOrders per second"))
    page.mouse.move(0, 0)
    expect(crosshair).to_be_empty()

    button(page, "Finish and check").press("Enter")
    expect(page.get_by_text(PASSED)).to_be_visible(timeout=120_000)
    expect(button(page, "Start a new run")).to_be_focused()
    expect(button(page, "Kill node 1")).to_be_disabled()
    console.check("experiments-verdict")

    report = save(console, tmp_path / "checked.html")
    expect(report.page.get_by_text(PASSED)).to_be_visible()
    faults = report.page.get_by_role("region", name="Faults").get_by_role("row")
    expect(faults).to_contain_text(["Target", "Killed", "Node 2Paused", "Node 3Isolated"])
    expect(event(report.page, "You added node 4")).to_be_visible()
    key = page.request.post(f"{demo.url}/demo/credentials", headers={"Authorization": f"Bearer {demo.token}"}).json()
    assert_self_contained(report, tmp_path / "checked.html", [demo.token, *key.values()])
    report.check("experiments-report")
    report.page.close()

    console.click("Start a new run")
    expect(event(page, "You started a new run")).to_be_visible()
    expect(event(page, "You killed")).to_have_count(0)
    expect(page.get_by_text(PASSED)).to_have_count(0)


def test_link_faults_show_a_backlog_and_the_run_can_be_saved_after_the_demo_stops(console, start_demo, tmp_path):
    demo = start_demo("--regions", "2")
    page = open_experiments(console, demo)
    link = page.get_by_role("region", name="Link between the regions")
    wait_for_seconds(page, 4)
    console.click("Slow down the link")
    expect(link).to_contain_text("Slow: +80 ms")
    wait_for_seconds(page, 5)
    button(page, "Cut the link").press("Enter")
    expect(button(page, "Slow down the link")).to_be_visible()
    expect(button(page, "Heal the link")).to_be_focused()
    backlog = link.get_by_role("row", name="us-east-1").get_by_role("cell").nth(2)
    # On a busy machine, the demo's clients write less than two items a second.
    expect(backlog).to_have_text(re.compile(r"[\d,]{3}"), timeout=300_000)
    expect(page.get_by_role("img", name=re.compile(r"Replication lag, at most [\d.]+ s"))).to_be_visible()
    wait_for_seconds(page, 4)
    page.keyboard.press("Enter")
    expect(event(page, "You healed the link")).to_be_visible()
    conflicts = link.locator("td:last-child")
    expect(conflicts.filter(has_text=re.compile("[1-9]")).first).to_be_visible()
    wait_for_seconds(page, 4)
    for element in (link, page.get_by_role("slider", name="Time")):
        expect(element).to_be_in_viewport(ratio=1)
    console.check("experiments-regions")

    demo.process.terminate()
    demo.process.wait()
    expect(page.get_by_text("Run 1: no connection")).to_be_visible()
    expect(button(page, "Cut the link")).to_be_disabled()
    expect(page.get_by_text("Up", exact=True)).to_have_count(0)
    report = save(console, tmp_path / "stopped.html")
    expect(report.page.get_by_text("This run was not checked")).to_be_visible()
    expect(report.page.get_by_role("img", name="Link: 2 faults")).to_be_visible()
    assert_self_contained(report, tmp_path / "stopped.html", [demo.token])


def long_run():
    """Returns the state of a failed run of two hours, with as many faults and events as the demo keeps."""
    sample = {"orders": 50, "errors": 0, "retries": 0, "medianMs": 8, "slowestMs": 30, "lagMs": 0}
    outage = sample | {"orders": 0, "errors": 3, "retries": 20, "slowestMs": 19_000}
    node = {"fault": None, "alive": True, "joining": False, "replicas": 4, "leaders": 1}
    nodes = [node | {"id": n} for n in range(1, 7)]
    region = {"name": "us-east-1", "health": "degraded", "summary": MARKUP, "nodes": nodes, "backlog": 0}
    return {
        "run": 1,
        "startedMs": 1_700_000_000_000,
        "now": 7_200.5,
        "phase": "finished",
        "linkFault": None,
        "linkDelayMs": 80,
        "regions": [region | outage | {"orders": 359_950, "conflicts": 0}],
        "seconds": [{"second": n, "regions": [outage if n == 1_000 else sample]} for n in range(7_200)],
        "events": [{"id": n, "at": n * 1.4, "kind": "election", "message": MARKUP} for n in range(5_000)],
        "faults": [{"kind": "killed", "node": n % 6 + 1, "from": n * 14, "until": n * 14 + 2} for n in range(500)],
        "verdict": {"passed": False, "text": MARKUP},
    }


def test_a_run_of_two_hours_has_a_bounded_drawing_that_keeps_its_maxima(console, one_node, tmp_path):
    """The demo's replies are simulated, because a real run cannot be this long or fail its check."""
    page, state = console.page, long_run()
    config = {"authentication": "demo", "region": "us-east-1", "version": "0.1.0"}
    key = {"accessKeyId": one_node.access_key, "secretAccessKey": one_node.secret_key}
    page.route("**/config.json", lambda route: route.fulfill(json=config))
    page.route("**/demo/credentials", lambda route: route.fulfill(json=key))
    unchanged = state | {"seconds": [], "events": []}
    page.route("**/demo/state", lambda route: route.fulfill(json=unchanged if route.request.post_data_json else state))
    console.open(one_node.nodes[0].endpoint, "/experiments")
    expect(page.get_by_role("alert")).to_contain_text(f"The check failed{MARKUP}")
    expect(page.get_by_role("img", name="Latency, at most 19 s")).to_be_visible()
    assert page.locator("*").count() < 4_000
    page.get_by_role("radio", name="Last 2 minutes").check()
    expect(page.get_by_role("img", name="Latency, at most 30 ms")).to_be_visible()
    assert page.url.endswith("?range=recent")
    report = save(console, tmp_path / "long.html")
    expect(report.page.locator("li")).to_have_count(5_000)
    expect(report.page.locator("#injected")).to_have_count(0)


def test_experiments_are_absent_under_stator_dev(console, one_node):
    page = console.connect(one_node, "/experiments")
    expect(page.get_by_role("heading", name="Page not found")).to_be_visible()
    expect(page.get_by_role("link", name="Experiments")).to_have_count(0)
