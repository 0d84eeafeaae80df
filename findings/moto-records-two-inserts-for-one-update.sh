#!/bin/sh
# In moto 5.2.7, one UpdateItem that creates an item writes two records to the table's stream, where PutItem writes one.
# The records' event names and the attributes of their new images, as seen on 2026-12-29:
#
#     PutItem: INSERT(colour, id)
#     UpdateItem: INSERT(id), INSERT(colour, id)
#
# When testing a stream's consumer against moto: create items with PutItem, or expect the extra record.
set -eu
folder=$(mktemp -d)
trap 'rm -rf "$folder"' EXIT
cd "$folder"
python3 -m venv venv
venv/bin/pip install --quiet 'moto[dynamodb]==5.2.7' boto3==1.44.8 botocore==1.44.8
cat > records.py <<'PYTHON'
import boto3
from moto import mock_aws

KEY, RED = {"id": {"S": "new"}}, {"S": "red"}
WRITES = {
    "PutItem": lambda table: dynamodb.put_item(TableName=table, Item={**KEY, "colour": RED}),
    "UpdateItem": lambda table: dynamodb.update_item(
        TableName=table, Key=KEY, UpdateExpression="SET colour = :red", ExpressionAttributeValues={":red": RED}
    ),
}

with mock_aws():
    dynamodb, streams = (boto3.client(name, region_name="us-east-1") for name in ("dynamodb", "dynamodbstreams"))
    for name, write in WRITES.items():
        arn = dynamodb.create_table(
            TableName=name,
            BillingMode="PAY_PER_REQUEST",
            KeySchema=[{"AttributeName": "id", "KeyType": "HASH"}],
            AttributeDefinitions=[{"AttributeName": "id", "AttributeType": "S"}],
            StreamSpecification={"StreamEnabled": True, "StreamViewType": "NEW_AND_OLD_IMAGES"},
        )["TableDescription"]["LatestStreamArn"]
        write(name)
        (shard,) = streams.describe_stream(StreamArn=arn)["StreamDescription"]["Shards"]
        start = streams.get_shard_iterator(StreamArn=arn, ShardId=shard["ShardId"], ShardIteratorType="TRIM_HORIZON")
        records = streams.get_records(ShardIterator=start["ShardIterator"])["Records"]
        shown = [f"{record['eventName']}({', '.join(sorted(record['dynamodb']['NewImage']))})" for record in records]
        print(f"{name}: {', '.join(shown)}")
PYTHON
cat > expected <<'TEXT'
PutItem: INSERT(colour, id)
UpdateItem: INSERT(id), INSERT(colour, id)
TEXT
env -i HOME="$folder" venv/bin/python records.py | tee seen
diff expected seen
