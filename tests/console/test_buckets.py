"""The Buckets pages: buckets, folders, uploads and downloads, an object's metadata, and a bucket's permissions."""

import gzip
import os
import re
from urllib.parse import quote

import pytest
from playwright.sync_api import expect

from browser import MARKUP
from iam import allow, create_user, policy
from test_lambda import rows
from web import connect


def names(page):
    return rows(page, "Objects").locator("td:first-child")


def value(page, name):
    return page.locator(f"dt:text-is('{name}') + dd")


def keys(s3, bucket):
    return [entry["Key"] for entry in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def choose_files(console, folder, files):
    """Opens the dialog for uploads. `files` maps names to bytes."""
    console.click("Upload")
    for name, content in files.items():
        (folder / name).write_bytes(content)
    console.page.get_by_label("Files").set_input_files([folder / name for name in files])


def download(console):
    """Returns the name and the content of the file that the browser saves."""
    with console.page.expect_download() as started:
        console.click("Download")
    return started.value.suggested_filename, started.value.path().read_bytes()


def delete_bucket(console, name):
    console.click("Delete bucket")
    console.page.get_by_label(f"Type {name} to confirm").fill(name)
    console.click("Delete bucket")


@pytest.fixture
def s3(secured):
    """A client of a new node, which has the bucket `photos`."""
    client = connect("s3", secured)
    client.create_bucket(Bucket="photos")
    return client


def test_bucket_is_created_filled_read_emptied_and_deleted(console, secured, tmp_path):
    s3, page = connect("s3", secured), console.connect(secured, "/buckets")
    expect(page.get_by_text("No buckets yet")).to_be_visible()
    console.check("s3-buckets-empty")
    console.click("Create bucket")
    # Its objects would have the addresses of the console's own files.
    page.get_by_role("dialog").get_by_label("Name").fill("console")
    console.click("Create bucket")
    expect(page.get_by_role("alert")).to_contain_text("Invalid bucket name")
    console.check("s3-create-bucket")
    page.get_by_role("dialog").get_by_label("Name").fill("photos")
    console.click("Create bucket")
    expect(page.get_by_text("No objects here")).to_be_visible()

    name, content = "größe 100% + a&b#1.png", os.urandom(3 << 20)
    choose_files(console, tmp_path, {name: content})
    page.get_by_label("Folder (optional)").fill("summer 2026")
    console.check("s3-upload")
    console.click("Upload")
    expect(names(page)).to_have_text(["summer 2026/"])
    stored = s3.get_object(Bucket="photos", Key=f"summer 2026/{name}")
    assert (stored["Body"].read(), stored["ContentType"], stored.get("CacheControl")) == (content, "image/png", None)

    delete_bucket(console, "photos")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("Bucket not empty")
    console.click("Cancel")
    console.click("summer 2026/")
    console.click(name)
    expect(value(page, "Size")).to_have_text("3 MB")
    assert download(console) == (name, content)
    console.click("Delete")
    console.check("s3-delete-object")
    console.click("Delete object")
    expect(page.get_by_text("No objects here")).to_be_visible()
    page.go_back()
    expect(page.get_by_text("This object does not exist")).to_be_visible()

    console.click("Buckets")
    expect(rows(page, "Buckets")).to_contain_text(["photos"])
    console.check("s3-buckets")
    console.click("photos")
    delete_bucket(console, "photos")
    expect(page.get_by_text("No buckets yet")).to_be_visible()
    assert s3.list_buckets()["Buckets"] == []


def test_upload_replaces_an_object_only_if_asked_and_continues_after_a_failure(console, secured, s3, tmp_path):
    s3.put_object(Bucket="photos", Key="b.png", Body=b"old")
    page = console.connect(secured, "/buckets/photos")
    choose_files(console, tmp_path, {"a.png": b"", "b.png": os.urandom(20 << 20)})
    console.click("Upload")
    expect(page.get_by_role("alert")).to_contain_text("b.png exists already")
    expect(page.get_by_text("Uploaded 1 of 2 files")).to_be_visible()
    assert s3.get_object(Bucket="photos", Key="b.png")["Body"].read() == b"old"
    s3.delete_object(Bucket="photos", Key="a.png")

    page.get_by_label("Replace objects").check()
    page.route("**/photos/b.png", lambda route: None, times=1)
    console.click("Upload")
    console.click("Stop")
    expect(page.get_by_role("alert")).to_contain_text("You stopped the upload")
    page.unroute_all()
    console.click("Upload")
    expect(rows(page, "Objects")).to_contain_text(["b.png20 MB"])
    expect(page.get_by_role("dialog")).to_be_hidden()
    assert keys(s3, "photos") == ["b.png"]


def test_objects_are_listed_as_folders_with_pages_and_a_filter(console, secured, s3):
    numbered = [f"{number:02}.txt" for number in range(25)]
    for key in [*(f"logs/{name}" for name in numbered), "a+b c/", "a+b c//deep", MARKUP, "x" * 300]:
        s3.put_object(Bucket="photos", Key=key, Body=b"text")
    page = console.connect(secured, "/buckets/photos")
    expect(names(page)).to_have_text(["a+b c/", "logs/", MARKUP, "x" * 300])
    console.check("s3-objects")
    console.click("a+b c/")
    expect(names(page)).to_have_text(["/", "(this folder)"])
    console.click("/")
    console.click("deep")
    expect(value(page, "Size")).to_have_text("4 B")

    console.click("photos")
    console.click("logs/")
    expect(names(page)).to_have_text(numbered[:20])
    console.click("Next")
    expect(names(page)).to_have_text(numbered[20:])
    page.get_by_label("Name starts with").fill("1")
    expect(names(page)).to_have_text(numbered[10:20])
    page.reload()
    expect(names(page)).to_have_text(numbered[10:20])
    console.go(f"/buckets/photos/object?key={'x' * 300}")
    expect(value(page, "Size")).to_have_text("4 B")
    console.check("s3-object-long-key")


def test_html_object_shows_its_metadata_and_tags_and_is_saved_unchanged(console, new_node):
    s3, content = connect("s3", new_node), gzip.compress(MARKUP.encode())
    s3.create_bucket(Bucket="site")
    headers = {"ContentType": "text/html", "ContentEncoding": "gzip", "ContentDisposition": "inline"}
    details = {"Metadata": {"author": MARKUP}, "Tagging": "stage=draft"}
    s3.put_object(Bucket="site", Key="pages/index.html", Body=content, **headers, **details)
    page = console.connect(new_node, "/buckets/site/object?key=pages/index.html")
    for name, text in {"Content-Type": "text/html", "Size": f"{len(content)} B", "author": MARKUP}.items():
        expect(value(page, name)).to_have_text(text)
    expect(value(page, "stage")).to_have_text("draft")
    assert download(console) == ("index.html", content)
    console.check("s3-object")


def test_deleting_a_key_with_dot_segments_leaves_the_object_that_a_browser_would_reach(console, secured, s3):
    s3.put_object(Bucket="photos", Key="kept", Body=b"")
    page = console.connect(secured, f"/buckets/photos/object?key={quote('a/../kept')}")
    console.click("Delete")
    console.click("Delete object")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("cannot reach this key")
    assert keys(s3, "photos") == ["kept"]


def test_bucket_shows_its_policy_cors_rules_and_notifications(console, secured, s3):
    page = console.connect(secured, "/buckets/photos/permissions")
    expect(page.get_by_text("This bucket has no policy")).to_be_visible()
    expect(page.get_by_text("This bucket has no CORS rules")).to_be_visible()
    reader = {"Principal": {"AWS": create_user(secured).arn}}
    s3.put_bucket_policy(Bucket="photos", Policy=policy(allow("s3:GetObject", "arn:aws:s3:::photos/*") | reader))
    rule = {"AllowedOrigins": ["https://app.example"], "AllowedMethods": ["GET", "PUT"], "ExposeHeaders": ["ETag"]}
    s3.put_bucket_cors(Bucket="photos", CORSConfiguration={"CORSRules": [rule | {"MaxAgeSeconds": 600}]})
    page.reload()
    expect(page.get_by_role("region", name="Bucket policy")).to_contain_text("arn:aws:s3:::photos/*")
    expect(rows(page, "CORS rules")).to_have_text(["https://app.exampleGET, PUT–ETag10 min"])
    console.check("s3-permissions")

    to_bus = {"EventBridgeConfiguration": {}}
    s3.put_bucket_notification_configuration(Bucket="photos", NotificationConfiguration=to_bus)
    console.click("Notifications")
    expect(rows(page, "Rules")).to_contain_text(["default (bus)"])
    expect(value(page, "Source")).to_have_text("Writes to Stator")
    console.check("s3-notifications")
    console.click("s3://photos")
    expect(page.get_by_text("No objects here")).to_be_visible()


def test_key_that_may_only_list_one_bucket_sees_its_names_and_is_denied_the_rest(console, secured, s3):
    s3.put_object(Bucket="photos", Key="a.png", Body=b"")
    user = create_user(secured, allow("s3:ListBucket", "arn:aws:s3:::photos"))
    page = console.connect(secured, "/buckets", key=(user.access_key, user.secret_key))
    expect(page.get_by_role("alert")).to_contain_text(re.compile("Access denied.*s3:ListAllMyBuckets"))
    console.go("/buckets/photos")
    console.click("a.png")
    expect(page.get_by_role("alert")).to_contain_text(re.compile("Access denied.*s3:GetObject"))
    console.check("s3-denied")
