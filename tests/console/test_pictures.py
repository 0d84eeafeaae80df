"""The example in examples/pictures, in a browser: on `stator dev`, and on three nodes of which one is killed."""

import os
import subprocess
import sys

import boto3
import pytest
from playwright.sync_api import expect

import cluster as clusters
from cluster import wait_until
from counts import ROOT
from mailbox_server import Mailbox
from tcp_proxy import TcpProxy
from web import Endpoint

SECONDS_MAX = 300
PASSWORD = "Correct-horse-9"


def ports(node):
    return [int(address.rsplit(":", 1)[1]) for address in (node.endpoint, node.web)]


@pytest.fixture
def balanced(tmp_path):
    """Three nodes, their mail server, and load balancers for the API port and the public one of the first node."""
    api_port, web_port = clusters.free_ports(2)
    with Mailbox() as mailbox:
        flags = ["--web-domain", f"http://localhost:{web_port}", "--object-store", str(tmp_path / "objects")]
        nodes = clusters.with_web(clusters.started_nodes(tmp_path, 3, *flags, *mailbox.flags))
        balancers = [TcpProxy(*pair) for pair in zip((api_port, web_port), ports(nodes.nodes[0]), strict=True)]
        cluster = clusters.start(nodes)
        yield cluster, mailbox, balancers
        for balancer in balancers:
            balancer.cut()
        cluster.kill()


@pytest.fixture
def dev(tmp_path):
    cluster = clusters.start(clusters.with_web(clusters.one_node(tmp_path)))
    yield cluster
    cluster.kill()


def deploy(cluster, port, *options):
    """Runs the example's command, and returns the URL that it prints."""
    environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")} | {
        "AWS_ENDPOINT_URL": f"http://127.0.0.1:{port}",
        "AWS_ACCESS_KEY_ID": cluster.access_key,
        "AWS_SECRET_ACCESS_KEY": cluster.secret_key,
        "AWS_DEFAULT_REGION": cluster.region,
    }
    command = [sys.executable, ROOT / "examples/pictures/deploy.py", *options]
    return subprocess.check_output(command, env=environment, text=True, timeout=SECONDS_MAX).strip()


def press(page, button, result):
    page.get_by_role("button", name=button, exact=True).click()
    expect(page.get_by_role("status")).to_have_text(result)


def enter_account(page, url, email):
    page.goto(url)
    page.get_by_label("Email").fill(email)
    page.get_by_label("Password", exact=True).fill(PASSWORD)


def sign_up(page, url, email, mailbox):
    enter_account(page, url, email)
    press(page, "Sign up", "Enter the code that was sent to you.")
    page.get_by_label("Code").fill(mailbox.code(email))
    press(page, "Confirm", f"Signed in as {email}.")


def upload(page, width, result="Uploaded."):
    """Uploads a black picture that is half as high as wide, in the simplest format that Pillow reads."""
    picture = f"P6 {width} {width // 2} 255\n".encode() + bytes(3 * width * (width // 2))
    page.get_by_label("Picture").set_input_files({"name": "a.ppm", "mimeType": "image/x-ppm", "buffer": picture})
    press(page, "Upload", result)


def expect_pictures(page, widths):
    images = page.get_by_role("img")
    expect(images).to_have_count(len(widths))
    for image, width in zip(images.all(), widths, strict=True):
        expect(image).to_have_attribute("alt", f"A picture of {width} by {width // 2} pixels")
        expect(image).to_have_js_property("naturalWidth", 256)


@pytest.mark.slow
def test_users_see_only_their_own_pictures_and_stay_signed_in_when_their_node_is_killed(console, balanced):
    cluster, mailbox, balancers = balanced
    first, second, _ = cluster.nodes
    # The page calls the hosts of the API, of Cognito and of S3.
    url, console.url = deploy(cluster, balancers[0].port), "http://"
    wait_until(lambda: (first.status() or {}).get("health") == "healthy", SECONDS_MAX, "three replicas of everything")
    Endpoint(cluster, url).wait_for(401, "/pictures")
    ada, grace = console.page, console.page.context.new_page()
    sign_up(ada, url, "ada@example.com", mailbox)
    upload(ada, 512)
    expect_pictures(ada, [512])
    console.check("pictures")
    # A URL is valid for only the object that it was signed for.
    thumbnail = ada.get_by_role("img").get_attribute("src")
    assert ada.request.get(thumbnail.replace("/thumbnails/", "/pictures/")).status == 403
    assert ada.request.get(thumbnail.partition("?")[0]).status == 403

    first.kill()
    upload(ada, 600, "Working…")
    for balancer, port in zip(balancers, ports(second), strict=True):
        balancer.target_port = port
    expect(ada.get_by_role("status")).to_have_text("Uploaded.")
    expect_pictures(ada, [600, 512])

    sign_up(grace, url, "grace@example.com", mailbox)
    expect_pictures(grace, [])
    upload(grace, 0, "That file is not a picture.")
    upload(grace, 700)
    expect_pictures(grace, [700])

    assert deploy(cluster, balancers[0].port) == url
    press(ada, "Sign out", "")
    enter_account(ada, url, "ada@example.com")
    press(ada, "Sign in", "Signed in as ada@example.com.")
    expect_pictures(ada, [600, 512])


@pytest.mark.slow
def test_invited_user_uploads_on_a_development_node_and_removal_leaves_nothing(console, dev):
    port, page, email = ports(dev.nodes[0])[0], console.page, "ada@example.com"
    url, console.url = deploy(dev, port), "http://"
    services = ("cognito-idp", "s3", "lambda")
    cognito, s3, functions = (boto3.client(name, **dev._settings(0, 3, 60, {})) for name in services)
    (pool,) = cognito.list_user_pools(MaxResults=2)["UserPools"]
    cognito.admin_create_user(UserPoolId=pool["Id"], Username=email, TemporaryPassword=PASSWORD)
    Endpoint(dev, url).wait_for(401, "/pictures")
    enter_account(page, url, email)
    press(page, "Sign in", "Your password is temporary. Choose a new one.")
    page.get_by_label("New password").fill(PASSWORD + "!")
    press(page, "Set", f"Signed in as {email}.")
    upload(page, 512)
    # An expired token is replaced.
    page.evaluate("sessionStorage.tokens = JSON.stringify({ ...JSON.parse(sessionStorage.tokens), IdToken: 'old' })")
    page.reload()
    expect_pictures(page, [512])

    for _ in range(2):
        deploy(dev, port, "--remove")
    assert cognito.list_user_pools(MaxResults=2)["UserPools"] == []
    assert s3.list_buckets()["Buckets"] == functions.list_functions()["Functions"] == []
