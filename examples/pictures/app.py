"""The two functions: `api` serves the page and each user's pictures, and `thumbnail` processes an upload.

Every key starts with the id of its user. That id comes only from the token that API Gateway has verified.
"""

import io
import json
import os
import uuid
from pathlib import Path
from urllib.parse import unquote_plus

import boto3
from boto3.dynamodb.conditions import Key
from botocore.config import Config
from PIL import Image, ImageOps

PICTURES, THUMBNAILS = os.environ["PICTURES"], os.environ["THUMBNAILS"]
PICTURE_BYTES_MAX = 20 << 20
THUMBNAIL_SIZE = (256, 256)
URL_SECONDS = 600

s3, table = boto3.client("s3"), boto3.resource("dynamodb").Table(os.environ["TABLE"])
# Signs URLs for browsers, which reach S3 at another address than a function does.
signer = boto3.client("s3", endpoint_url=os.environ["S3_URL"], config=Config(signature_version="s3v4"))


def respond(body, content_type="application/json"):
    return {"statusCode": 200, "headers": {"Content-Type": content_type, "Cache-Control": "no-store"}, "body": body}


def describe(row):
    def url(bucket):
        parameters = {"Bucket": bucket, "Key": f"{row['user']}/{row['id']}"}
        return signer.generate_presigned_url("get_object", parameters, URL_SECONDS)

    sizes = {name: int(row[name]) for name in ("width", "height") if name in row}
    return {"id": row["id"], "thumbnail": url(THUMBNAILS) if sizes else None, "original": url(PICTURES), **sizes}


def api(event, context):
    if event["resource"] == "/":
        page = Path(__file__).with_name("index.html").read_text().replace("CLIENT_ID", os.environ["CLIENT_ID"])
        return respond(page, "text/html; charset=utf-8")
    user = event["requestContext"]["authorizer"]["claims"]["sub"]
    if event["httpMethod"] == "POST":
        picture_id = uuid.uuid4().hex
        conditions = [["content-length-range", 1, PICTURE_BYTES_MAX], ["starts-with", "$Content-Type", "image/"]]
        form = signer.generate_presigned_post(PICTURES, f"{user}/{picture_id}", None, conditions, URL_SECONDS)
        return respond(json.dumps(form | {"id": picture_id}))
    query, rows = {"KeyConditionExpression": Key("user").eq(user), "ConsistentRead": True}, []
    while True:
        page = table.query(**query)
        rows += page["Items"]
        if "LastEvaluatedKey" not in page:
            break
        query["ExclusiveStartKey"] = page["LastEvaluatedKey"]
    return respond(json.dumps([describe(row) for row in sorted(rows, key=lambda row: row["uploaded"], reverse=True)]))


def thumbnail(event, context):
    """An event may arrive twice. That is harmless, because the second run writes the same thumbnail and row."""
    for record in event["Records"]:
        key = unquote_plus(record["s3"]["object"]["key"])
        user, _, picture_id = key.partition("/")
        row, small = {"user": user, "id": picture_id, "uploaded": record["eventTime"]}, io.BytesIO()
        original = s3.get_object(Bucket=PICTURES, Key=key)["Body"].read()
        try:
            picture = ImageOps.exif_transpose(Image.open(io.BytesIO(original))).convert("RGBA")
        except (OSError, Image.DecompressionBombError):
            # A retry would not help. The row without a size tells the page.
            print(f"{key} is not a picture")
        else:
            row["width"], row["height"] = picture.size
            picture.thumbnail(THUMBNAIL_SIZE)
            picture.save(small, "WEBP")
            s3.put_object(Bucket=THUMBNAILS, Key=key, Body=small.getvalue(), ContentType="image/webp")
        table.put_item(Item=row)
