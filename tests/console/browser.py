"""Drives the console in Chromium, and checks each view for accessibility and layout."""

import os
import re
import subprocess
from pathlib import Path

from counts import ROOT

DESKTOP = {"width": 1280, "height": 800}
PHONE = {"width": 375, "height": 720}
AXE = ROOT / "console/node_modules/axe-core/axe.min.js"
RUN_AXE = """async () => (await axe.run()).violations.flatMap(
    ({ id, nodes }) => nodes.slice(0, 3).map(node => `${id}: ${node.html.slice(0, 150)}: ${node.failureSummary}`))"""
NEXT_PAINT = "new Promise(resolve => requestAnimationFrame(() => requestAnimationFrame(resolve)))"
# Text that runs a script if a page treats it as markup.
MARKUP = '<img src=x onerror="document.title=1"><b id="injected">'
# A name for loopback that Chromium does not count as secure, so it withholds WebCrypto and the clipboard API.
INSECURE_HOST = "stator.test"


def new_key(cluster):
    """Creates an access key that is not the root key, and returns its id and secret."""
    node = cluster.nodes[0]
    printed = subprocess.check_output([node.binary, "keys", "create", "--data", node.data], text=True)
    return tuple(re.findall(r"(?:ACCESS_KEY_ID|SECRET_ACCESS_KEY)=['\"]?([^\s'\"]+)", printed))


def fill_charts(page, seconds):
    """Lets the history grow if the test takes screenshots for the docs."""
    if os.environ.get("STATOR_SCREENSHOTS"):
        page.wait_for_timeout(1_000 * seconds)


class Console:
    """One browser tab. `errors` collects uncaught exceptions, policy violations and requests to other hosts."""

    def __init__(self, page):
        self.page, self.url, self.errors = page, None, []
        page.on("pageerror", lambda error: self.errors.append(error.stack or error.message))
        page.on("console", self._on_message)
        page.on("request", self._on_request)

    def _on_message(self, message):
        # The browser also logs each request that fails, which tests cause on purpose.
        if message.type == "error" and not message.text.startswith("Failed to load resource"):
            self.errors.append(message.text)

    def _on_request(self, request):
        if not request.is_navigation_request() and not request.url.startswith((self.url, "data:", "blob:")):
            self.errors.append(f"a request to another host: {request.url}")

    def open(self, url, path="/"):
        """Opens a view of the console that the node at `url` serves. `path` is relative to /console."""
        self.url = url
        self.go(path)
        return self

    def go(self, path):
        self.page.goto(f"{self.url}/console{path}")

    def sign_in(self, access_key, secret_key, session_token=""):
        self.page.get_by_label("Access key ID").fill(access_key)
        self.page.get_by_label("Secret access key").fill(secret_key)
        self.page.get_by_label("Session token").fill(session_token)
        self.click("Sign in")

    def connect(self, cluster, path="/", node=0, key=None):
        """Opens a view, and signs in with `key` (id, secret, token) or the root key, except on `stator dev`."""
        self.open(cluster.nodes[node].endpoint, path)
        if cluster.nodes[node].arguments[0] != "dev":
            self.sign_in(*(key or (cluster.access_key, cluster.secret_key)))
        self.page.get_by_role("navigation", name="Main").wait_for()
        return self.page

    def click(self, name):
        """Clicks the button or link with exactly this name, in the open dialog if there is one."""
        dialog = self.page.get_by_role("dialog")
        scope = dialog.last if dialog.count() else self.page
        button, link = (scope.get_by_role(role, name=name, exact=True) for role in ("button", "link"))
        button.or_(link).first.click()

    def check(self, name):
        """Checks the current view with axe in both themes, and that it fits a phone's width.

        If STATOR_SCREENSHOTS names a directory, saves NAME.png, NAME-dark.png and NAME-phone.png there.
        """
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate(AXE.read_text() + "; 0")
        for suffix, theme, size in [("-dark", "dark", DESKTOP), ("-phone", "light", PHONE), ("", "light", DESKTOP)]:
            self.page.emulate_media(color_scheme=theme)
            self.page.set_viewport_size(size)
            self.page.evaluate(NEXT_PAINT)
            if folder := os.environ.get("STATOR_SCREENSHOTS"):
                Path(folder).mkdir(parents=True, exist_ok=True)
                if not self.page.get_by_role("dialog").count():
                    # Playwright's `full_page` would leave the sidebar as short as the window.
                    height = self.page.evaluate("document.documentElement.scrollHeight")
                    self.page.set_viewport_size(size | {"height": height})
                    self.page.evaluate(NEXT_PAINT)
                self.page.screenshot(path=Path(folder) / f"{name}{suffix}.png")
                self.page.set_viewport_size(size)
            if size == PHONE:
                width = self.page.evaluate("document.documentElement.scrollWidth")
                assert width <= PHONE["width"], f"{name} is {width} pixels wide on a phone"
            else:
                violations = self.page.evaluate(RUN_AXE)
                assert not violations, f"{name}{suffix}:\n" + "\n".join(violations)
        assert not self.page.locator("#injected").count(), f"{name} treats data as markup"
