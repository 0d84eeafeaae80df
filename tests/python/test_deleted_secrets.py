"""Deleted secrets and old data keys leave a node's files, and a clone keeps none of the original's."""

import re
import shutil

import pytest

import cluster as clusters
import markers
from cluster import wait_until
from iam import iam_client
from test_backup_commands import stator
from test_encryption import check_items, encrypt, key_file, offline, run, wait_encrypted, write_markers
from test_encryption import nodes as nodes
from test_functions import lambda_client

ERASED = "erased the deleted secrets"


def clone_of(node, nodes):
    clone, _ = nodes(1)
    clone.nodes[0].variables = node.variables
    done = run("clone", "--from", node.data, "--to", clone.nodes[0].data, **node.variables)
    assert done.returncode == 0, done.stderr
    return clone


def opens(key_file, node, copy):
    """Returns whether the data keys in `key_file` open a copy of the stopped node's directory."""
    shutil.copytree(node.data, copy, ignore=shutil.ignore_patterns("*.sock"))
    (copy / "encryption-keys").write_bytes(key_file)
    return run("check", copy, **node.variables).returncode == 0


@pytest.mark.slow
def test_clone_has_no_private_key_of_the_original_and_erases_the_secrets_that_are_deleted_in_it(nodes):
    cluster, _ = nodes(1)
    (node,) = clusters.start(cluster).nodes
    secrets = write_markers(cluster)
    secrets = {name: secrets[name] for name in ("variable", "user secret")}
    node.stop()
    log = b"".join(path.read_bytes().rstrip(b"\0") for path in node.data.glob("raft-log/*.log"))
    authority = {"authority": re.search(rb"BEGIN PRIVATE KEY-----\s+\S+\s+(\S+)", log)[1]}
    clone = clone_of(node, nodes)
    (copy,) = clone.nodes
    assert {name for name, _ in markers.find(secrets | authority, copy.data)} == secrets.keys()

    iam = iam_client(clusters.start(clone))
    (user,) = [user["UserName"] for user in iam.list_users()["Users"]]
    (key,) = iam.list_access_keys(UserName=user)["AccessKeyMetadata"]
    iam.delete_access_key(UserName=user, AccessKeyId=key["AccessKeyId"])
    wait_until(lambda: ERASED in copy.log.read_text(), 60, "the erasure of the key")
    lambda_client(clone).update_function_configuration(FunctionName="marked", Environment={"Variables": {}})
    wait_until(lambda: copy.log.read_text().count(ERASED) == 2, 60, "the erasure of the variable")
    copy.stop()
    assert markers.find(secrets, copy.data) == []
    copy.start().wait_ready()
    check_items(clone)


@pytest.mark.slow
def test_keys_of_a_clone_or_after_a_rotation_do_not_open_the_earlier_directory(nodes):
    cluster, folder = nodes(1)
    (node,) = cluster.nodes
    encrypt(node, key_file(folder / "key"))
    write_markers(clusters.start(cluster))
    node.stop()
    keys_of = lambda node: (node.data / "encryption-keys").read_bytes()
    clone = clone_of(node, nodes)
    assert opens(keys_of(node), node, folder / "before")
    assert not opens(keys_of(clone.nodes[0]), node, folder / "with-keys-of-clone")
    check_items(clusters.start(clone))
    clone.kill()

    stator(node.start().wait_ready(), "encryption", "rotate-data-key")
    wait_encrypted(node)
    assert cluster.metric("stator_encryption_old_keys") == 1
    node.stop()
    node.start().wait_ready()
    wait_until(lambda: cluster.metric("stator_encryption_old_keys") == 0, 60, "the removal of the old key")
    node.kill()
    (folder / "before" / "encryption-keys").write_bytes(keys_of(node))
    assert run("check", folder / "before", **node.variables).returncode != 0
    assert "unbroken chain" in offline(node, "audit", "verify", "--folder", folder / "before" / "audit")
    node.start().wait_ready()
    check_items(cluster)
