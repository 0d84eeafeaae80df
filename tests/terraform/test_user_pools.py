"""User pools and an API that admits their tokens are applied, changed and destroyed, and plan empty after an apply."""

import urllib.parse

from execution_role import create_role
from test_functions import zipped
from test_lifecycles import change, grant_administrator
from web import Endpoint

# As a trigger it adds a claim, and behind the API it returns the token's claims.
FUNCTION = """
import json

def handle(event, context):
    if "triggerSource" in event:
        return event | {"response": {"claimsOverrideDetails": {"claimsToAddOrOverride": {"shop": "books"}}}}
    return {"statusCode": 200, "body": json.dumps(event["requestContext"]["authorizer"]["claims"])}
"""
# Other tests change these types.
UNCHANGED = ("aws_lambda_", "aws_api_gateway_rest_api.", "aws_api_gateway_integration.")
REPLACED = ["aws_cognito_user_pool_domain.shop", "aws_cognito_user_in_group.ada", "aws_api_gateway_deployment.shop"]


def test_user_pools_and_their_authorizer_are_applied_used_changed_and_destroyed(tofu, client, home):
    def machine_token(revision, scope):
        form = outputs["machine_client"] | {"grant_type": "client_credentials", "scope": scope}
        domain = Endpoint(home.cluster, f"http://shop-{revision}.auth.us-east-1.localhost")
        headers, body = {"Content-Type": "application/x-www-form-urlencoded"}, urllib.parse.urlencode(form).encode()
        return domain.request("POST", "/oauth2/token", headers=headers, body=body).json()["access_token"]

    def check(revision, scope):
        login = {"USERNAME": "ada@example.com", "PASSWORD": f"Correct-horse-{revision}"}
        request = {"ClientId": outputs["web_client"], "AuthFlow": "USER_PASSWORD_AUTH", "AuthParameters": login}
        tokens = cognito.initiate_auth(**request)["AuthenticationResult"]
        assert tokens["ExpiresIn"] == 600 * revision
        claims = api.get(headers={"Authorization": tokens["IdToken"]}).json()
        expected = {"custom:tenant": f"tenant-{revision}", "cognito:groups": f"group-{revision}", "shop": "books"}
        assert expected.items() <= claims.items()
        assert api.get().status == api.request("POST", "/", headers={"Authorization": tokens["IdToken"]}).status == 401
        headers = {"Authorization": machine_token(revision, scope)}
        assert api.request("POST", "/", headers=headers).json()["scope"] == scope

    grant_administrator(home)
    create_role(client("iam"))
    cognito = client("cognito-idp")
    tofu.load("user_pools")
    (tofu.folder / "claims.zip").write_bytes(zipped(app=FUNCTION))
    created, outputs = tofu.converge(), tofu.outputs()
    api = Endpoint(home.cluster, f"http://{outputs['api_id']}.execute-api.us-east-1.localhost/live")
    check(1, "orders/read")

    change(tofu, [address for address in created if not address.startswith(UNCHANGED)], REPLACED)
    check(2, "orders/write")

    tofu.destroy()
    assert cognito.list_user_pools(MaxResults=60)["UserPools"] == []
