"""The execution role of the functions in tests that are not about permissions."""

from contextlib import suppress

from botocore.exceptions import ClientError

from iam import LAMBDA_TRUST, allow, iam_client, policy

ROLE = "arn:aws:iam::000000000000:role/any"
PERMISSIONS = policy(allow(["dax:*", "dynamodb:*", "lambda:*", "logs:*", "s3:*"]))


def create_role(iam):
    """Creates `ROLE` unless it exists.

    Errors are ignored, because a cluster with nodes of a build without IAM refuses these calls and needs no role.
    If a role is needed, CreateFunction reports that it is missing.
    """
    with suppress(ClientError):
        iam.get_role_policy(RoleName="any", PolicyName="data")
        return
    with suppress(ClientError):
        iam.create_role(RoleName="any", AssumeRolePolicyDocument=LAMBDA_TRUST)
    with suppress(ClientError):
        iam.put_role_policy(RoleName="any", PolicyName="data", PolicyDocument=PERMISSIONS)


def create_role_in(cluster, node=0):
    create_role(iam_client(cluster, node))
