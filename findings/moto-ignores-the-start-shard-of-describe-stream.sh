#!/bin/sh
# In moto 5.2.7, DescribeStream ignores ExclusiveStartShardId: asked for the shards after a stream's only shard, it
# lists that shard again. So a reader that asks for the shards after the last one it knows never gets an empty page.
# Seen on 2026-12-29:
#
#     from the start: shards 1, LastEvaluatedShardId absent
#     after that shard: shards 1, LastEvaluatedShardId absent
#     same shard: True
#
# When listing shards: stop when LastEvaluatedShardId is absent, and skip shards that you already know.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv venv
venv/bin/pip install --quiet 'moto[dynamodb]==5.2.7' boto3==1.44.8 botocore==1.44.8
cat > shards.py <<'PYTHON'
import boto3
from moto import mock_aws


def shard_ids(label, **start):
    page = streams.describe_stream(StreamArn=arn, **start)["StreamDescription"]
    marker = "present" if "LastEvaluatedShardId" in page else "absent"
    print(f"{label}: shards {len(page['Shards'])}, LastEvaluatedShardId {marker}")
    return [shard["ShardId"] for shard in page["Shards"]]


with mock_aws():
    dynamodb, streams = (boto3.client(name, region_name="us-east-1") for name in ("dynamodb", "dynamodbstreams"))
    arn = dynamodb.create_table(
        TableName="events",
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
        StreamSpecification={"StreamEnabled": True, "StreamViewType": "KEYS_ONLY"},
    )["TableDescription"]["LatestStreamArn"]
    first = shard_ids("from the start")
    second = shard_ids("after that shard", ExclusiveStartShardId=first[-1])
    print("same shard:", first == second)
PYTHON
cat > expected <<'TEXT'
from the start: shards 1, LastEvaluatedShardId absent
after that shard: shards 1, LastEvaluatedShardId absent
same shard: True
TEXT
env -i HOME="$folder" venv/bin/python shards.py | tee seen
diff expected seen
