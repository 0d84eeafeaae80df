"""Clients and buckets for the tests of S3."""

import os
from pathlib import Path

import boto3
from botocore.config import Config

import iam

MIB = 1 << 20


def connect(cluster, node=0, **config):
    """Returns an S3 client with the root key that does not retry. `config` goes to botocore's `Config`."""
    settings = cluster._settings(node, 1, 30, {})
    return boto3.client("s3", **settings | {"config": settings["config"].merge(Config(**config))})


def create_bucket(s3):
    name = iam.unique("bucket")
    s3.create_bucket(Bucket=name)
    return name


def read(s3, bucket, key, **more):
    return s3.get_object(Bucket=bucket, Key=key, **more)["Body"].read()


def segments(store):
    """Returns the files with the bytes of objects. Unlike `glob`, it skips a folder that is deleted meanwhile."""
    files = (Path(folder, name) for folder, _, names in os.walk(store) for name in names)
    return sorted(file for file in files if len(file.relative_to(store).parts) == 4)


def pairs(tags):
    return {tag["Key"]: tag["Value"] for tag in tags}
