"""Deploys the example, and prints its URL. Run it again to deploy a change. It needs boto3 and pip."""

import argparse
import contextlib
import json
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path
from urllib.parse import urlsplit

import boto3
from botocore.exceptions import ClientError

FOLDER = Path(__file__).resolve().parent
NAME, PICTURES, THUMBNAILS, STAGE = "pictures", "pictures", "thumbnails", "app"
PILLOW = "pillow==13.0.0"
EXISTS = ("BucketAlreadyOwnedByYou", "EntityAlreadyExists", "ResourceConflictException", "ResourceInUseException")
MISSING = ("NoSuchBucket", "NoSuchEntity", "ResourceNotFoundException")
LOGGING_POLICY = "arn:aws:iam::aws:policy/service-role/AWSLambdaBasicExecutionRole"


@contextlib.contextmanager
def ignoring(codes):
    try:
        yield
    except ClientError as error:
        if error.response["Error"]["Code"] not in codes:
            raise


def named(client, operation, member, key, **arguments):
    """Returns the resource with the example's name, of a kind whose names need not be unique."""
    listed = client.get_paginator(operation).paginate(**arguments).build_full_result().get(member, [])
    return next((resource for resource in listed if resource[key] == NAME), None)


def create_pool():
    """Returns the ARN of the user pool, and the id of its client for the page."""
    cognito = boto3.client("cognito-idp")
    pool = named(cognito, "list_user_pools", "UserPools", "Name", MaxResults=60)
    by_email = {"UsernameAttributes": ["email"], "AutoVerifiedAttributes": ["email"]}
    pool_id = (pool or cognito.create_user_pool(PoolName=NAME, **by_email)["UserPool"])["Id"]
    client = named(cognito, "list_user_pool_clients", "UserPoolClients", "ClientName", UserPoolId=pool_id)
    if not client:
        client = cognito.create_user_pool_client(
            UserPoolId=pool_id,
            ClientName=NAME,
            ExplicitAuthFlows=["ALLOW_USER_PASSWORD_AUTH", "ALLOW_REFRESH_TOKEN_AUTH"],
            PreventUserExistenceErrors="ENABLED",
        )["UserPoolClient"]
    return cognito.describe_user_pool(UserPoolId=pool_id)["UserPool"]["Arn"], client["ClientId"]


def create_table():
    """Returns the table's ARN."""
    database = boto3.client("dynamodb")
    with ignoring(EXISTS):
        database.create_table(
            TableName=NAME,
            BillingMode="PAY_PER_REQUEST",
            AttributeDefinitions=[{"AttributeName": name, "AttributeType": "S"} for name in ("user", "id")],
            KeySchema=[{"AttributeName": "user", "KeyType": "HASH"}, {"AttributeName": "id", "KeyType": "RANGE"}],
        )
    database.get_waiter("table_exists").wait(TableName=NAME, WaiterConfig={"Delay": 1})
    return database.describe_table(TableName=NAME)["Table"]["TableArn"]


def policy(*statements):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **one} for one in statements]})


def create_role(table_arn):
    """Returns the ARN of the functions' role. A presigned URL allows at most what this role may do."""
    iam = boto3.client("iam")
    trust = policy({"Principal": {"Service": "lambda.amazonaws.com"}, "Action": "sts:AssumeRole"})
    with ignoring(EXISTS):
        iam.create_role(RoleName=NAME, AssumeRolePolicyDocument=trust)
    objects = [f"arn:aws:s3:::{bucket}/*" for bucket in (PICTURES, THUMBNAILS)]
    grants = policy(
        {"Action": ["dynamodb:PutItem", "dynamodb:Query"], "Resource": table_arn},
        {"Action": ["s3:GetObject", "s3:PutObject"], "Resource": objects},
    )
    iam.put_role_policy(RoleName=NAME, PolicyName=NAME, PolicyDocument=grants)
    iam.attach_role_policy(RoleName=NAME, PolicyArn=LOGGING_POLICY)
    return iam.get_role(RoleName=NAME)["Role"]["Arn"]


def package():
    """Returns the zip of the functions with Pillow, which is compiled for this Python's version."""
    with tempfile.TemporaryDirectory() as folder:
        code = Path(folder) / "code"
        subprocess.run([sys.executable, "-m", "pip", "install", "--quiet", "--target", code, PILLOW], check=True)
        for name in ("app.py", "index.html"):
            shutil.copy(FOLDER / name, code)
        return Path(shutil.make_archive(str(code), "zip", code)).read_bytes()


def create_function(handler, code, settings):
    """Returns the function's ARN."""
    functions, name = boto3.client("lambda"), f"{NAME}-{handler}"
    settings = settings | {"FunctionName": name, "Handler": f"app.{handler}", "Timeout": 25, "MemorySize": 512}
    try:
        return functions.create_function(Code={"ZipFile": code}, **settings)["FunctionArn"]
    except functions.exceptions.ResourceConflictException:
        functions.update_function_configuration(**settings)
        functions.get_waiter("function_updated_v2").wait(FunctionName=name)
        return functions.update_function_code(FunctionName=name, ZipFile=code)["FunctionArn"]


def permit(function_arn, principal, source_arn):
    with ignoring(EXISTS):
        boto3.client("lambda").add_permission(
            FunctionName=function_arn,
            StatementId=NAME,
            Action="lambda:InvokeFunction",
            Principal=principal,
            SourceArn=source_arn,
        )


def create_api(function_arn, pool_arn):
    """Returns the URL of a REST API whose routes, except for the page, need a token of the pool."""
    gateway, (_, _, _, region, account, *_) = boto3.client("apigateway"), function_arn.split(":")
    uri = f"arn:aws:apigateway:{region}:lambda:path/2015-03-31/functions/{function_arn}/invocations"
    public = {"x-amazon-apigateway-integration": {"type": "aws_proxy", "httpMethod": "POST", "uri": uri}}
    private = public | {"security": [{"users": []}]}
    users = {"type": "apiKey", "name": "Authorization", "in": "header"}
    users["x-amazon-apigateway-authtype"] = "cognito_user_pools"
    users["x-amazon-apigateway-authorizer"] = {"type": "cognito_user_pools", "providerARNs": [pool_arn]}
    document = {
        "openapi": "3.0.1",
        "info": {"title": NAME, "version": "1"},
        "paths": {"/": {"get": public}, "/pictures": {"get": private, "post": private}},
        "components": {"securitySchemes": {"users": users}},
    }
    api_id = (named(gateway, "get_rest_apis", "items", "name") or gateway.create_rest_api(name=NAME))["id"]
    gateway.put_rest_api(restApiId=api_id, mode="overwrite", body=json.dumps(document).encode())
    permit(function_arn, "apigateway.amazonaws.com", f"arn:aws:execute-api:{region}:{account}:{api_id}/*")
    gateway.create_deployment(restApiId=api_id, stageName=STAGE)
    export = gateway.get_export(restApiId=api_id, stageName=STAGE, exportType="oas30")
    endpoint, _ = json.load(export["body"])["servers"][0]["url"].rsplit("/", 1)
    return f"{endpoint}/{STAGE}/"


def deploy():
    print("Deploying the pictures...", file=sys.stderr)
    s3, (pool_arn, client_id), code = boto3.client("s3"), create_pool(), package()
    for bucket in (PICTURES, THUMBNAILS):
        with ignoring(EXISTS):
            s3.create_bucket(Bucket=bucket)
    variables = {"TABLE": NAME, "PICTURES": PICTURES, "THUMBNAILS": THUMBNAILS, "CLIENT_ID": client_id}
    settings = {
        "Runtime": f"python3.{sys.version_info.minor}",
        "Role": create_role(create_table()),
        "Environment": {"Variables": variables | {"S3_URL": s3.meta.endpoint_url}},
    }
    # Thumbnails go to a second bucket, because each would otherwise cause another thumbnail.
    rule = {"LambdaFunctionArn": create_function("thumbnail", code, settings), "Events": ["s3:ObjectCreated:*"]}
    permit(rule["LambdaFunctionArn"], "s3.amazonaws.com", f"arn:aws:s3:::{PICTURES}")
    rules = {"LambdaFunctionConfigurations": [rule]}
    s3.put_bucket_notification_configuration(Bucket=PICTURES, NotificationConfiguration=rules)

    url = urlsplit(create_api(create_function("api", code, settings), pool_arn))
    if url.hostname.endswith(".invalid"):
        sys.exit("The node has no public listener. Start it with --web-listen, and run this script again.")
    uploads = {"AllowedMethods": ["POST"], "AllowedOrigins": [f"{url.scheme}://{url.netloc}"]}
    s3.put_bucket_cors(Bucket=PICTURES, CORSConfiguration={"CORSRules": [uploads]})
    print(url.geturl())


def remove():
    gateway, cognito, functions, logs, iam = map(boto3.client, ("apigateway", "cognito-idp", "lambda", "logs", "iam"))
    if api := named(gateway, "get_rest_apis", "items", "name"):
        gateway.delete_rest_api(restApiId=api["id"])
    if pool := named(cognito, "list_user_pools", "UserPools", "Name", MaxResults=60):
        cognito.delete_user_pool(UserPoolId=pool["Id"])
    for name in (f"{NAME}-api", f"{NAME}-thumbnail"):
        with ignoring(MISSING):
            functions.delete_function(FunctionName=name)
        with ignoring(MISSING):
            logs.delete_log_group(logGroupName=f"/aws/lambda/{name}")
    for bucket in map(boto3.resource("s3").Bucket, (PICTURES, THUMBNAILS)):
        with ignoring(MISSING):
            bucket.objects.delete()
            bucket.delete()
    with ignoring(MISSING):
        boto3.client("dynamodb").delete_table(TableName=NAME)
    with ignoring(MISSING):
        iam.detach_role_policy(RoleName=NAME, PolicyArn=LOGGING_POLICY)
    with ignoring(MISSING):
        iam.delete_role_policy(RoleName=NAME, PolicyName=NAME)
    with ignoring(MISSING):
        iam.delete_role(RoleName=NAME)
    print("Removed the example.", file=sys.stderr)


def main():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--remove", action="store_true", help="delete the example, with its users and their pictures")
    action = remove if parser.parse_args().remove else deploy
    if "AWS_ENDPOINT_URL" not in os.environ:
        sys.exit("Set AWS_ENDPOINT_URL to a node's address. Without it, this script would call AWS.")
    try:
        action()
    except ClientError as error:
        sys.exit(str(error))


if __name__ == "__main__":
    main()
