"""Counts 50 visits in a DynamoDB item, and checks the result. Usage: counter.py naive|fixed"""

import sys
import time
import uuid

import boto3

VISITS = 50
TABLE = "counter-example"
TEMPORARY_REASONS = {"ThrottlingError", "ProvisionedThroughputExceeded", "TransactionConflict"}

db = boto3.client("dynamodb")
key = {"page": {"S": str(uuid.uuid4())}}
update = {
    "TableName": TABLE,
    "Key": key,
    "UpdateExpression": "ADD visits :one",
    "ExpressionAttributeValues": {":one": {"N": "1"}},
}


def naive():
    """If the reply is lost, boto3 sends the update again, and the visit counts twice."""
    db.update_item(**update)


def fixed():
    """All attempts have the same token, so DynamoDB applies only one. boto3 does not retry a cancelled transaction."""
    token = str(uuid.uuid4())
    for attempt in range(8):
        try:
            return db.transact_write_items(TransactItems=[{"Update": update}], ClientRequestToken=token)
        except db.exceptions.TransactionCanceledException as error:
            if error.response["CancellationReasons"][0]["Code"] not in TEMPORARY_REASONS:
                raise
            time.sleep(0.02 * 2**attempt)
    raise TimeoutError("the transaction was cancelled eight times")


def main():
    count_visit = {"naive": naive, "fixed": fixed}.get(" ".join(sys.argv[1:])) or sys.exit(__doc__)
    db.create_table(
        TableName=TABLE,
        BillingMode="PAY_PER_REQUEST",
        KeySchema=[{"AttributeName": "page", "KeyType": "HASH"}],
        AttributeDefinitions=[{"AttributeName": "page", "AttributeType": "S"}],
    )
    try:
        db.get_waiter("table_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1})
        for _ in range(VISITS):
            count_visit()
        counted = int(db.get_item(TableName=TABLE, Key=key, ConsistentRead=True)["Item"]["visits"]["N"])
    finally:
        db.delete_table(TableName=TABLE)
        db.get_waiter("table_not_exists").wait(TableName=TABLE, WaiterConfig={"Delay": 1})
    print(f"{VISITS} visits, counted {counted}")
    sys.exit(counted != VISITS)


if __name__ == "__main__":
    main()
