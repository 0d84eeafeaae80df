"""Cognito user pools through boto3. `test_user_pools_public.py` has the public listener and the authorizers."""

import base64
import hmac
import json
from concurrent.futures import ThreadPoolExecutor

import boto3
import botocore
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

import cluster as clusters
import iam
from iam import unique
from mailbox_server import Mailbox
from refusals import refused
from user_pools import PASSWORD, N, Pool, claims, listed
from web import Function, connect

DENIED, INVALID, MISMATCH = "NotAuthorizedException", "InvalidParameterException", "CodeMismatchException"
NEW_PASSWORD = "Battery-staple-2"
SCHEMA = [
    {"Name": "plan", "AttributeDataType": "String", "Mutable": True},
    {"Name": "tenant", "AttributeDataType": "String", "Mutable": False},
    {"Name": "age", "AttributeDataType": "Number", "NumberAttributeConstraints": {"MaxValue": "150"}},
]
TRIGGER = """
def handle(event, context):
    source, request, response = event["triggerSource"], event["request"], event["response"]
    if source.split("_")[0] == request.get("userAttributes", {}).get("nickname"):
        raise ValueError(source)
    if source == "PreSignUp_SignUp":
        response.update(autoConfirmUser=True, autoVerifyEmail=True)
    elif source.startswith("UserMigration"):
        assert request["password"] == "old"
        response.update(userAttributes={"email": "old@example.com"}, finalUserStatus="CONFIRMED")
    elif source.startswith("TokenGeneration"):
        changes = {"claimsToAddOrOverride": {"source": source, "sub": "other"}, "claimsToSuppress": ["email"]}
        response["claimsOverrideDetails"] = changes
        both = {"idTokenGeneration": changes, "accessTokenGeneration": changes | {"scopesToAdd": ["extra"]}}
        response["claimsAndScopeOverrideDetails"] = both
    return event
"""


@pytest.fixture(scope="module")
def mailbox():
    with Mailbox() as box:
        yield box


@pytest.fixture(scope="module")
def node(tmp_path_factory, mailbox):
    nodes = clusters.start(clusters.started_nodes(tmp_path_factory.mktemp("pools"), 1, *mailbox.flags))
    yield nodes
    nodes.kill()


@pytest.fixture(scope="module")
def pool(node):
    aliases = ["email", "preferred_username"]
    return Pool(node, AutoVerifiedAttributes=["email"], AliasAttributes=aliases, Schema=SCHEMA)


@pytest.fixture(scope="module")
def by_email(node):
    return Pool(
        node,
        AutoVerifiedAttributes=["email"],
        UsernameAttributes=["email"],
        UsernameConfiguration={"CaseSensitive": False},
        UserAttributeUpdateSettings={"AttributesRequireVerificationBeforeUpdate": ["email"]},
        Schema=[{"Name": "name", "Required": True}],
    )


def address():
    return f"{unique('user')}@example.com"


def other_code(code):
    return f"{(int(code) + 1) % 1_000_000:06}"


def update(pool, tokens, **attributes):
    return pool.api.update_user_attributes(AccessToken=tokens["AccessToken"], UserAttributes=listed(attributes))


def assert_signed_out(app, tokens):
    with refused(DENIED):
        app.api.get_user(AccessToken=tokens["AccessToken"])
    with refused(DENIED):
        app.refresh(tokens)


def test_sign_up_confirms_with_a_code_once_and_signs_in_with_the_alias(pool, mailbox):
    app, name, email = pool.app, unique("user"), address()
    created = app.sign_up(name, email=email, **{"custom:tenant": "a"})
    assert (created["UserConfirmed"], created["CodeDeliveryDetails"]["Destination"]) == (False, "u***@e***")
    with refused("UsernameExistsException"):
        app.sign_up(name)
    with refused("UserNotConfirmedException"):
        app.sign_in(name)
    with refused("UserNotFoundException"):
        app.sign_in(email)
    app.call("resend_confirmation_code", Username=name)
    with refused(MISMATCH):
        app.call("confirm_sign_up", Username=name, ConfirmationCode=other_code(mailbox.code(email)))
    app.call("confirm_sign_up", Username=name, ConfirmationCode=mailbox.code(email))
    with refused(DENIED, "CONFIRMED"):
        app.call("confirm_sign_up", Username=name, ConfirmationCode=mailbox.code(email))
    tokens = app.sign_in(email)
    expected = {"sub": created["UserSub"], "aud": app.id, "email_verified": True, "custom:tenant": "a"}
    assert claims(tokens["IdToken"]).items() >= (expected | {"cognito:username": name, "token_use": "id"}).items()
    assert claims(tokens["AccessToken"]).items() >= {"username": name, "client_id": app.id}.items()
    assert app.api.get_user(AccessToken=tokens["AccessToken"])["Username"] == name
    log = pool.cluster.nodes[0].log.read_text()
    assert PASSWORD not in log and tokens["RefreshToken"] not in log


def test_get_user_refuses_an_id_token_and_changed_claims(pool):
    tokens, victim = pool.app.sign_in(pool.user()), pool.app.sign_in(pool.user())
    header, _, signature = tokens["AccessToken"].split(".")
    forged = victim["AccessToken"].split(".")[1]
    for token in (tokens["IdToken"], f"{header}.{forged}.{signature}", f"{header}.{forged}.", "a"):
        with refused(DENIED):
            pool.api.get_user(AccessToken=token)


def test_srp_signs_in_once_for_a_challenge_and_only_with_the_password(pool):
    app, name = pool.app, pool.user()
    responses = app.srp_responses(name, "wrong")
    for message in ("Incorrect", "Invalid session"):
        with refused(DENIED, message):
            app.respond("PASSWORD_VERIFIER", responses)
    responses = app.srp_responses(name)
    with refused(DENIED, "Invalid session"):
        pool.client().respond("PASSWORD_VERIFIER", responses)
    tokens = app.respond("PASSWORD_VERIFIER", responses)["AuthenticationResult"]
    assert claims(tokens["AccessToken"])["username"] == name
    with refused(DENIED, "Invalid session"):
        app.respond("PASSWORD_VERIFIER", responses)
    for public in (0, N, 2 * N):
        with refused(INVALID):
            app.initiate("USER_SRP_AUTH", USERNAME=name, SRP_A=f"{public:x}")


def test_invited_user_sets_a_password_and_the_required_attributes_once(by_email, mailbox):
    app, email = by_email.app, address()
    by_email.admin("admin_create_user", Username=email, UserAttributes=listed({"email_verified": "True"}))
    temporary = mailbox.last(email).get_content().split()[-1]
    challenge = app.respond("PASSWORD_VERIFIER", app.srp_responses(email.upper(), temporary))
    assert json.loads(challenge["ChallengeParameters"]["requiredAttributes"]) == ["userAttributes.name"]
    responses = {"USERNAME": email, "NEW_PASSWORD": PASSWORD}
    with refused(INVALID, "name"):
        app.respond("NEW_PASSWORD_REQUIRED", responses, Session=challenge["Session"])
    responses["userAttributes.name"] = "Ada"
    changed = responses | {"userAttributes.email": address()}
    with refused(DENIED, "email"):
        app.respond("NEW_PASSWORD_REQUIRED", changed, Session=challenge["Session"])
    tokens = app.respond("NEW_PASSWORD_REQUIRED", responses, Session=challenge["Session"])["AuthenticationResult"]
    assert claims(tokens["IdToken"])["cognito:username"] == by_email.attributes(email)["sub"]
    with refused(DENIED):
        app.respond("NEW_PASSWORD_REQUIRED", responses, Session=challenge["Session"])


def test_wrong_passwords_lock_the_user_out(pool):
    name = pool.user()
    # Each failure doubles the lockout, so a slow machine only needs more of them.
    for _ in range(20):
        with refused(DENIED) as refusal:
            pool.app.sign_in(name, "wrong")
        if refusal.message == "Password attempts exceeded":
            return
    pytest.fail("no lockout")


def test_forgot_password_works_once_and_ends_the_sessions(pool, mailbox):
    app, email = pool.app, address()
    name = pool.user(email=email, email_verified="true")
    tokens = app.sign_in(name)
    app.call("forgot_password", Username=email)
    reset = {"Username": name, "ConfirmationCode": mailbox.code(email)}
    with refused("InvalidPasswordException"):
        app.call("confirm_forgot_password", Password="short", **reset)
    app.call("confirm_forgot_password", Password=NEW_PASSWORD, **reset)
    with refused("ExpiredCodeException"):
        app.call("confirm_forgot_password", Password=PASSWORD, **reset)
    assert_signed_out(app, tokens)
    change = {"AccessToken": app.sign_in(name, NEW_PASSWORD)["AccessToken"], "ProposedPassword": PASSWORD}
    with refused(DENIED):
        app.api.change_password(PreviousPassword=PASSWORD, **change)
    app.api.change_password(PreviousPassword=NEW_PASSWORD, **change)
    pool.admin("admin_reset_user_password", Username=name)
    with refused("PasswordResetRequiredException"):
        app.sign_in(name)


@pytest.mark.slow
def test_codes_are_limited_for_each_user_although_new_ones_are_requested(pool, mailbox):
    app, name, email = pool.app, unique("user"), address()
    app.sign_up(name, email=email)
    for attempt in range(9):
        with refused(MISMATCH if attempt < 5 else "LimitExceededException"):
            app.call("confirm_sign_up", Username=name, ConfirmationCode=other_code(mailbox.code(email)))
        app.call("resend_confirmation_code", Username=name)
    with refused("LimitExceededException"):
        app.call("confirm_sign_up", Username=name, ConfirmationCode=mailbox.code(email))
    with refused("LimitExceededException"):
        app.call("resend_confirmation_code", Username=name)


def test_changed_address_is_unverified_and_old_codes_do_not_verify_it(pool, mailbox):
    first, second, victim = address(), address(), address()
    name = pool.user(email=first, email_verified="true")
    tokens = pool.app.sign_in(name)
    pool.app.call("forgot_password", Username=name)
    update(pool, tokens, email=second, email_verified="true")
    update(pool, tokens, email=victim)
    verify = {"AccessToken": tokens["AccessToken"], "AttributeName": "email"}
    with refused(MISMATCH):
        pool.api.verify_user_attribute(Code=mailbox.code(second), **verify)
    with refused("ExpiredCodeException"):
        pool.app.call("confirm_forgot_password", Username=name, ConfirmationCode=mailbox.code(first), Password=PASSWORD)
    with refused(INVALID, "verified"):
        pool.app.call("forgot_password", Username=name)
    assert pool.attributes(name)["email_verified"] == "false"
    pool.api.get_user_attribute_verification_code(**verify)
    pool.api.verify_user_attribute(Code=mailbox.code(victim), **verify)
    assert pool.attributes(victim)["email_verified"] == "true"
    pool.user(email=first, email_verified="true")


@pytest.mark.slow
def test_address_that_must_be_verified_first_replaces_the_old_one_only_then(by_email, mailbox):
    old, new = address(), address()
    tokens = by_email.app.sign_in(by_email.user(old, email_verified="true"))
    with refused("UsernameExistsException"):
        by_email.app.call("sign_up", Username=old.upper(), Password=PASSWORD, UserAttributes=listed({"name": "a"}))
    update(by_email, tokens, email=new)
    assert by_email.attributes(old)["email_verified"] == "true"
    by_email.api.verify_user_attribute(AccessToken=tokens["AccessToken"], AttributeName="email", Code=mailbox.code(new))
    by_email.app.sign_in(new)
    with refused("UserNotFoundException"):
        by_email.app.sign_in(old)
    assert len(by_email.admin("list_users", Filter=f'email = "{new}"')["Users"]) == 1


def test_alias_has_one_owner_unless_it_is_forced(pool, mailbox):
    email, second, nick = address(), unique("user"), unique("nick")
    first = pool.user(email=email, email_verified="true", preferred_username=nick)
    pool.app.sign_up(second, email=email)
    with refused("AliasExistsException"):
        pool.app.call("confirm_sign_up", Username=second, ConfirmationCode=mailbox.code(email))
    pool.app.call("confirm_sign_up", Username=second, ConfirmationCode=mailbox.code(email), ForceAliasCreation=True)
    assert pool.admin("admin_get_user", Username=email)["Username"] == second
    assert pool.attributes(nick)["email_verified"] == "false"
    with refused("UsernameExistsException"):
        pool.app.sign_up(nick)
    with refused("AliasExistsException"):
        update(pool, pool.app.sign_in(second), preferred_username=first)


@pytest.mark.slow
def test_attributes_follow_the_schema_and_the_clients_lists(pool):
    name = pool.user(email=address(), **{"custom:plan": "free"})
    tokens = pool.app.sign_in(name)
    for attribute, value in [("custom:tenant", "b"), ("custom:age", "151"), ("custom:x", "1"), ("sub", "a")]:
        with refused(INVALID, attribute):
            update(pool, tokens, **{attribute: value})
    with refused(DENIED):
        update(pool, tokens, email_verified="true")
    with refused(DENIED):
        pool.app.sign_up(unique("user"), email=address(), email_verified="true")
    tokens = pool.client(ReadAttributes=["nickname"], WriteAttributes=["nickname"]).sign_in(name)
    update(pool, tokens, nickname="n")
    with refused(DENIED):
        update(pool, tokens, **{"custom:plan": "gold"})
    with refused(DENIED):
        pool.api.delete_user_attributes(AccessToken=tokens["AccessToken"], UserAttributeNames=["custom:plan"])
    read = pool.api.get_user(AccessToken=tokens["AccessToken"])["UserAttributes"]
    assert {one["Name"] for one in read} == {"sub", "nickname"} and "email" not in claims(tokens["IdToken"])


def test_sessions_end_by_revocation_sign_out_disabling_and_deletion(pool):
    app, name = pool.app, pool.user()
    revoked, tokens = app.sign_in(name), app.sign_in(name)
    with refused(DENIED):
        pool.client().refresh(tokens)
    app.call("revoke_token", Token=revoked["RefreshToken"])
    assert_signed_out(app, revoked)
    refreshed = app.initiate("REFRESH_TOKEN_AUTH", REFRESH_TOKEN=tokens["RefreshToken"])["AuthenticationResult"]
    app.api.global_sign_out(AccessToken=refreshed["AccessToken"])
    assert_signed_out(app, tokens)
    tokens = app.sign_in(name)
    pool.admin("admin_disable_user", Username=name)
    with refused(DENIED, "disabled"):
        app.sign_in(name)
    pool.admin("admin_enable_user", Username=name)
    assert_signed_out(app, tokens)
    name = pool.user()
    tokens = app.sign_in(name)
    app.api.delete_user(AccessToken=tokens["AccessToken"])
    pool.user(name)
    assert_signed_out(app, tokens)


def test_rotation_repeats_its_answer_only_in_the_grace_period(pool):
    def rotating(seconds):
        rotation = {"Feature": "ENABLED", "RetryGracePeriodSeconds": seconds}
        return pool.client(RefreshTokenRotation=rotation, ExplicitAuthFlows=["ALLOW_USER_PASSWORD_AUTH"])

    name, patient, strict = pool.user(), rotating(60), rotating(0)
    first = patient.sign_in(name)
    assert patient.refresh(first)["RefreshToken"] == patient.refresh(first)["RefreshToken"] != first["RefreshToken"]
    first = strict.sign_in(name)
    second = strict.refresh(first)
    with refused("RefreshTokenReuseException"):
        strict.refresh(first)
    strict.refresh(second)


def test_client_needs_its_secret_hash_and_an_allowed_flow(pool):
    name, app = pool.user(), pool.client(GenerateSecret=True)
    digest = hmac.digest(app.description["ClientSecret"].encode(), (name + app.id).encode(), "sha256")
    for wrong in ({}, {"SECRET_HASH": "a"}):
        with refused(DENIED, app.id):
            app.sign_in(name, **wrong)
    tokens = app.sign_in(name, SECRET_HASH=base64.b64encode(digest).decode())
    with refused(DENIED):
        app.refresh(tokens)
    with refused(INVALID, "not enabled"):
        pool.client(ExplicitAuthFlows=[]).sign_in(name)
    request = {"AuthFlow": "ADMIN_USER_PASSWORD_AUTH", "AuthParameters": {"USERNAME": name, "PASSWORD": PASSWORD}}
    with refused(INVALID):
        pool.app.call("initiate_auth", **request)
    tokens = pool.admin("admin_initiate_auth", ClientId=pool.app.id, **request)["AuthenticationResult"]
    assert tokens["ExpiresIn"] == 3600


@pytest.mark.slow
def test_prevent_user_existence_errors_answers_as_for_an_existing_user(by_email):
    app, name = by_email.client(PreventUserExistenceErrors="ENABLED"), address()
    with refused(DENIED, "Incorrect username or password."):
        app.sign_in(name)
    with refused(DENIED, "Incorrect username or password."):
        app.respond("PASSWORD_VERIFIER", app.srp_responses(name))
    start = lambda one: app.initiate("USER_SRP_AUTH", USERNAME=one, SRP_A="2")["ChallengeParameters"]
    first = start(name)
    for again in (start(name.upper()), start(first["USERNAME"])):
        assert again["SALT"] == first["SALT"] and again["USERNAME"] == first["USERNAME"] != name
    for operation in ("forgot_password", "resend_confirmation_code"):
        assert app.call(operation, Username=name)["CodeDeliveryDetails"]["Destination"] == "u***@e***"
    with refused(MISMATCH):
        app.call("confirm_forgot_password", Username=name, ConfirmationCode="1", Password=PASSWORD)
    for one in (name, by_email.user(address())):
        with refused(MISMATCH):
            app.call("confirm_sign_up", Username=one, ConfirmationCode="1")


def test_groups_are_in_tokens_and_a_recreated_group_has_no_members(pool):
    name, group = pool.user(), unique("group")
    pool.admin("create_group", GroupName=group, Precedence=1)
    assert pool.admin("update_group", GroupName=group, Description="d")["Group"]["Precedence"] == 1
    pool.admin("admin_add_user_to_group", Username=name, GroupName=group)
    assert claims(pool.app.sign_in(name)["AccessToken"])["cognito:groups"] == [group]
    assert [user["Username"] for user in pool.admin("list_users_in_group", GroupName=group)["Users"]] == [name]
    pool.admin("delete_group", GroupName=group)
    pool.admin("create_group", GroupName=group)
    assert pool.admin("admin_list_groups_for_user", Username=name)["Groups"] == []
    assert "cognito:groups" not in claims(pool.app.sign_in(name)["IdToken"])


@pytest.mark.slow
def test_list_users_pages_and_filters(pool):
    prefix = unique("listed")
    names = [pool.user(f"{prefix}-{number}", given_name=prefix) for number in range(5)]
    for condition in (f'username ^= "{prefix}"', f'given_name = "{prefix}"'):
        pages = pool.api.get_paginator("list_users").paginate(UserPoolId=pool.id, Filter=condition, Limit=2)
        assert [[user["Username"] for user in page["Users"]] for page in pages] == [names[:2], names[2:4], names[4:]]


def test_unsupported_features_are_refused_by_name(pool):
    for text, settings in [
        ("MFA", {"MfaConfiguration": "ON"}),
        ("SMS", {"UsernameAttributes": ["phone_number"]}),
        ("DeviceConfiguration", {"DeviceConfiguration": {}}),
        ("CustomMessage", {"LambdaConfig": {"CustomMessage": "arn:aws:lambda:r:000000000000:function:f"}}),
    ]:
        with refused(INVALID, text):
            pool.api.create_user_pool(PoolName="a", **settings)
    with refused(INVALID, "hosted login"):
        pool.client(AllowedOAuthFlows=["code"])
    with refused("UnsupportedOperationException", "ListIdentityProviders"):
        pool.admin("list_identity_providers")
    with refused(INVALID) as refusal:
        pool.app.sign_up("a", "Secret-1" * 40)
    assert "Secret-1" not in refusal.message


def test_signed_operations_need_a_signature_and_a_policy_for_the_pool(node, pool, by_email):
    unsigned = boto3.client(
        "cognito-idp", **node._settings(0, 1, 30, {}) | {"config": Config(signature_version=botocore.UNSIGNED)}
    )
    with refused("MissingAuthenticationTokenException"):
        unsigned.list_users(UserPoolId=pool.id)
    pool.api.tag_resource(ResourceArn=pool.arn, Tags={"team": "a"})
    tagged = connect("resourcegroupstaggingapi", node).get_resources(ResourceTypeFilters=["cognito-idp:userpool"])
    assert [one["ResourceARN"] for one in tagged["ResourceTagMappingList"]] == [pool.arn]
    allowed = iam.allow("cognito-idp:*", StringEquals={"aws:ResourceTag/team": "a"})
    api = iam.create_user(node, allowed).client("cognito-idp")
    api.list_users(UserPoolId=pool.id)
    with iam.denied():
        api.list_users(UserPoolId=by_email.id)
    with iam.denied("iam:PassRole"):
        api.create_group(UserPoolId=pool.id, GroupName="g", RoleArn="arn:aws:iam::000000000000:role/admin")


@pytest.mark.slow
def test_update_replaces_the_settings_and_deletion_ends_the_sessions(node):
    pool = Pool(node, DeletionProtection="ACTIVE", AdminCreateUserConfig={"AllowAdminCreateUserOnly": True})
    assert pool.admin("describe_user_pool")["UserPool"] == pool.created
    tokens = pool.app.sign_in(pool.user())
    with refused(DENIED):
        pool.app.sign_up("a")
    with refused(INVALID, "deletion protection"):
        pool.admin("delete_user_pool")
    pool.admin("update_user_pool", Policies={"PasswordPolicy": {"MinimumLength": 6}})
    pool.admin("add_custom_attributes", CustomAttributes=SCHEMA)
    pool.app.sign_up("a", "simple", **{"custom:age": "3"})
    pool.admin("delete_user_pool")
    with refused(DENIED):
        pool.api.get_user(AccessToken=tokens["AccessToken"])
    assert pool.id not in [one["Id"] for one in pool.api.list_user_pools(MaxResults=60)["UserPools"]]


@pytest.mark.slow
def test_triggers_need_the_functions_permission_and_can_refuse_migrate_and_change_claims(node):
    function = Function(node, TRIGGER, is_permitted=False)
    names = ["PreSignUp", "PostConfirmation", "PreAuthentication", "PostAuthentication", "UserMigration"]
    pool = Pool(node, LambdaConfig=dict.fromkeys([*names, "PreTokenGeneration"], function.arn))
    with refused("UnexpectedLambdaException", "AccessDenied"):
        pool.app.sign_up("a", email=address())
    function.permit("cognito-idp.amazonaws.com", SourceArn=pool.arn)
    for trigger in names[:4]:
        with refused("UserLambdaValidationException", f"{trigger} failed with error {trigger}_"):
            pool.app.sign_up(trigger, email=address(), nickname=trigger)
            pool.app.sign_in(trigger)
    sub = pool.app.sign_up("a", email=address())["UserSub"]
    tokens = pool.app.sign_in("a")
    found = claims(tokens["IdToken"])
    assert (found["sub"], found["source"], found["email_verified"]) == (sub, "TokenGeneration_Authentication", True)
    assert "email" not in found and "source" not in claims(tokens["AccessToken"])
    with refused("UserNotFoundException"):
        pool.app.sign_in("old", "wrong")
    pool.app.sign_in("old", "old")
    assert pool.attributes("old")["email"] == "old@example.com"
    second = {"PreTokenGenerationConfig": {"LambdaVersion": "V2_0", "LambdaArn": function.arn}}
    pool.admin("update_user_pool", LambdaConfig=second)
    found = claims(pool.app.refresh(tokens)["AccessToken"])
    assert found["source"] == "TokenGeneration_RefreshTokens" and "extra" in found["scope"].split()
    api = iam.create_user(node, iam.allow("cognito-idp:*"), iam.deny("lambda:InvokeFunction")).client("cognito-idp")
    with iam.denied("lambda:InvokeFunction"):
        api.update_user_pool(UserPoolId=pool.id, LambdaConfig=second)


def race(action, count=6):
    """Runs `action(number)` concurrently, and returns the sorted error codes. A success has an empty one."""

    def attempt(number):
        try:
            action(number)
            return ""
        except ClientError as error:
            return error.response["Error"]["Code"]

    with ThreadPoolExecutor(count) as threads:
        return sorted(threads.map(attempt, range(count)))


@pytest.mark.slow
def test_races_on_three_nodes_have_one_winner_and_an_outage_signs_nobody_out(tmp_path, mailbox):
    nodes = clusters.start(clusters.three_nodes(tmp_path, *mailbox.flags))
    try:
        pool = Pool(nodes, UsernameAttributes=["email"], AutoVerifiedAttributes=["email"])
        apps = [pool.app.on(number % 3) for number in range(6)]
        for email in [address() for _ in range(5)]:
            assert race(lambda n, email=email: apps[n].sign_up(email)) == ["", *5 * ["UsernameExistsException"]]
        confirm = {"Username": email, "ConfirmationCode": mailbox.code(email)}
        assert race(lambda n: apps[n].call("confirm_sign_up", **confirm)) == ["", *5 * [DENIED]]
        responses = apps[0].srp_responses(email)
        assert race(lambda n: apps[n].respond("PASSWORD_VERIFIER", responses)) == ["", *5 * [DENIED]]
        sessions, shared = [app.sign_in(pool.user(address())) for app in apps], listed({"email": address()})
        changes = [{"AccessToken": tokens["AccessToken"], "UserAttributes": shared} for tokens in sessions]
        assert race(lambda n: apps[n].api.update_user_attributes(**changes[n])) == ["", *5 * ["AliasExistsException"]]
        assert len(pool.admin("list_users")["Users"]) == 11
        for stopped in nodes.nodes[1:]:
            stopped.kill()
        clusters.wait_until(lambda: race(lambda _: apps[0].refresh(sessions[0]), 1) != [""])
        with pytest.raises(ClientError) as caught:
            apps[0].refresh(sessions[0])
        assert caught.value.response["ResponseMetadata"]["HTTPStatusCode"] >= 500
        nodes.nodes[1].start()
        clusters.wait_until(lambda: race(lambda _: apps[0].refresh(sessions[0]), 1) == [""])
    finally:
        nodes.kill()


@pytest.mark.slow
def test_deleting_users_and_pools_deletes_their_items(tmp_path):
    nodes = clusters.start(clusters.started_nodes(tmp_path, 1))

    def wait_for_items(users, sessions):
        def counts():
            return {one["table"]: one["items"] for one in nodes.nodes[0].status()["partitions"]}

        tables = {"stator:users": users, "stator:user-sessions": sessions}
        clusters.wait_until(lambda: counts().items() >= tables.items())

    try:
        pool, names = Pool(nodes, UsernameAttributes=["email"]), [address() for _ in range(12)]
        for name in names:
            pool.app.sign_in(pool.user(name))
        pool.admin("admin_delete_user", Username=names[0])
        # Each user also has the claim of an alias.
        wait_for_items(users=22, sessions=12)
        pool.admin("delete_user_pool")
        wait_for_items(users=0, sessions=0)
    finally:
        nodes.kill()


@pytest.mark.slow
def test_anonymous_requests_cannot_block_a_reset_or_flood_an_address(pool, mailbox):
    app, email, victim = pool.client(PreventUserExistenceErrors="ENABLED"), address(), address()
    reset = {"Username": pool.user(email=email, email_verified="true"), "Password": NEW_PASSWORD}
    for _ in range(6):
        with refused(MISMATCH):
            app.call("confirm_forgot_password", ConfirmationCode="1", **reset)
    for _ in range(10):
        app.call("forgot_password", Username=email)
        app.sign_up(unique("user"), email=victim)
    pool.admin("admin_reset_user_password", Username=email)
    app.call("confirm_forgot_password", ConfirmationCode=mailbox.code(email), **reset)
    with refused("LimitExceededException"):
        app.sign_up(unique("user"), email=victim)
    with refused(INVALID, "4 KiB"):
        app.sign_up(unique("user"), nickname="a" * 2048, locale="a" * 2048)
