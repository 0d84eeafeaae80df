"""Tests the layout of the image's archive, with a layer of one file."""

import json
import os

from image import archive_files
from packages import write_files
from program import Program


def build(work, file_time=0):
    write_files(work / "root", {"file": b"text"})
    os.utime(work / "root/file", (file_time, file_time))
    return archive_files(Program(work, "1.2.3", "x86_64", 34, 12, 35), [work / "root"], work)


def test_image_built_twice_has_the_same_bytes(tmp_path):
    assert list(build(tmp_path / "first").items()) == list(build(tmp_path / "second", 1_000).items())


def test_image_is_named_for_docker_and_containerd_and_has_no_unused_blobs(tmp_path):
    files = build(tmp_path)
    (docker,), (manifest,) = json.loads(files["manifest.json"]), json.loads(files["index.json"])["manifests"]
    assert docker["RepoTags"] == ["stator:1.2.3"]
    names = ["io.containerd.image.name", "org.opencontainers.image.ref.name"]
    assert manifest["annotations"] == dict.fromkeys(names, "localhost/stator:1.2.3")
    used = {docker["Config"], *docker["Layers"], f"blobs/{manifest['digest'].replace(':', '/')}"}
    assert {name for name in files if name.startswith("blobs/")} == used
