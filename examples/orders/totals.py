"""The Lambda function: adds the amount of each new order to the customer's total.

A batch may be delivered twice, so each order's id is recorded in the same transaction that updates the total.
"""

import os

import boto3

database = boto3.client("dynamodb")
TOTALS = os.environ["TOTALS"]


def handler(event, context):
    failures = []
    for record in event["Records"]:
        try:
            if record["eventName"] == "INSERT":
                count(record["dynamodb"]["NewImage"])
        except Exception as error:
            # The batch is retried from this record.
            print(f"order not counted: {error}")
            failures.append({"itemIdentifier": record["dynamodb"]["SequenceNumber"]})
            break
    return {"batchItemFailures": failures}


def count(order):
    counted = {"customer": {"S": "counted " + order["id"]["S"]}}
    try:
        database.transact_write_items(
            TransactItems=[
                {
                    "Put": {
                        "TableName": TOTALS,
                        "Item": counted,
                        "ConditionExpression": "attribute_not_exists(customer)",
                    }
                },
                {
                    "Update": {
                        "TableName": TOTALS,
                        "Key": {"customer": order["customer"]},
                        "UpdateExpression": "ADD spent :amount",
                        "ExpressionAttributeValues": {":amount": order["amount"]},
                    }
                },
            ]
        )
    except database.exceptions.TransactionCanceledException as cancelled:
        reasons = [reason["Code"] for reason in cancelled.response["CancellationReasons"]]
        if reasons[0] != "ConditionalCheckFailed":
            raise
