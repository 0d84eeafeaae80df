"""The User pools pages: a pool's users, groups and app clients, and the changes to a user."""

import re

import pytest
from botocore.exceptions import ClientError
from playwright.sync_api import expect

from browser import MARKUP
from iam import allow, create_user
from test_buckets import value
from test_lambda import rows
from web import connect

PASSWORD = "Correct-horse-1"
FLOWS = ["ALLOW_USER_PASSWORD_AUTH", "ALLOW_REFRESH_TOKEN_AUTH"]


class Pool:
    """A user pool with an app client that allows passwords."""

    def __init__(self, cluster, **settings):
        self.api = connect("cognito-idp", cluster)
        self.id = self.api.create_user_pool(PoolName="customers", **settings)["UserPool"]["Id"]
        self.client_id = self.create_client("web", ExplicitAuthFlows=FLOWS)["ClientId"]

    def create_client(self, name, **settings):
        return self.api.create_user_pool_client(UserPoolId=self.id, ClientName=name, **settings)["UserPoolClient"]

    def create_user(self, name, /, **attributes):
        pairs = [{"Name": key, "Value": text} for key, text in attributes.items()]
        self.api.admin_create_user(UserPoolId=self.id, Username=name, UserAttributes=pairs, MessageAction="SUPPRESS")

    def sign_in(self, name, password):
        parameters = {"USERNAME": name, "PASSWORD": password}
        return self.api.initiate_auth(ClientId=self.client_id, AuthFlow="USER_PASSWORD_AUTH", AuthParameters=parameters)

    def refresh(self, token):
        parameters = {"REFRESH_TOKEN": token}
        return self.api.initiate_auth(ClientId=self.client_id, AuthFlow="REFRESH_TOKEN_AUTH", AuthParameters=parameters)


def names(page):
    return rows(page, "Users").locator("td:first-child")


def change_user(console, button, confirmation):
    console.click(button)
    console.click(confirmation)
    expect(console.page.get_by_role("dialog")).to_be_hidden()


def test_pool_lists_its_users_with_pages_and_a_search(console, secured):
    page = console.connect(secured, "/user-pools")
    expect(page.get_by_text("No user pools yet")).to_be_visible()
    console.check("user-pools-empty")
    pool = Pool(secured)
    console.click("Refresh")
    expect(rows(page, "User pools")).to_contain_text([pool.id])
    console.check("user-pools")
    console.click("customers")
    expect(page.get_by_text("No users yet")).to_be_visible()

    users = [f"user-{number:02}" for number in range(24)]
    for name in users:
        pool.create_user(name, email=f"mail-{name}@example.com")
    pool.create_user("a/b%41?", name='Ada "\\ Lovelace')
    console.click("Refresh")
    expect(names(page)).to_have_count(20)
    first = names(page).all_text_contents()
    console.check("user-pool-users")
    console.click("Next")
    expect(names(page)).to_have_count(5)
    assert sorted(first + names(page).all_text_contents()) == ["a/b%41?", *users]

    page.get_by_label("Starts with").fill("mail-user-2")
    expect(names(page)).to_have_text(users[20:])
    page.get_by_label("Search by").select_option("User name")
    expect(page.get_by_text("No user matches")).to_be_visible()
    page.get_by_label("Starts with").fill("user-1")
    expect(names(page)).to_have_text(users[10:20])
    page.get_by_label("Search by").select_option("Name")
    page.get_by_label("Starts with").fill('Ada "\\')
    console.click("a/b%41?")
    expect(value(page, "User name")).to_have_text("a/b%41?")
    console.go(f"/user-pools/{secured.region}_000000000000")
    expect(page.get_by_text("This user pool does not exist")).to_be_visible()


def test_pool_shows_its_groups_and_a_client_secret_only_after_a_click(console, secured):
    pool = Pool(secured)
    secret = pool.create_client("server", GenerateSecret=True)["ClientSecret"]
    for name in ["admins", "editors"]:
        pool.api.create_group(UserPoolId=pool.id, GroupName=name, Description=MARKUP, Precedence=0)
    pool.create_user("ada", email="ada@example.com", name=MARKUP)
    pool.api.admin_add_user_to_group(UserPoolId=pool.id, Username="ada", GroupName="editors")
    page = console.connect(secured, f"/user-pools/{pool.id}/groups")
    expect(rows(page, "Groups")).to_have_text([f"admins{MARKUP}0", f"editors{MARKUP}0"])
    console.check("user-pool-groups")

    console.click("App clients")
    expect(page.get_by_role("row", name=pool.client_id)).to_contain_text(re.compile("USER_PASSWORD_AUTH.*None"))
    expect(page.get_by_role("button", name="Show secret")).to_have_count(1)
    assert secret not in page.content()
    console.check("user-pool-clients")
    console.click("Show secret")
    expect(page.get_by_role("region", name="Secret")).to_have_text(secret)
    console.check("user-pool-secret")
    console.click("Close")

    console.click("Users")
    console.click("ada")
    expect(value(page, "name")).to_have_text(MARKUP)
    expect(rows(page, "Groups")).to_have_text([f"editors{MARKUP}0"])
    console.check("user-pool-user")


def test_user_is_created_with_a_temporary_password_gets_a_permanent_one_and_is_deleted(console, secured):
    schema = [{"Name": "name", "AttributeDataType": "String", "Required": True, "Mutable": True}]
    pool = Pool(secured, UsernameAttributes=["email"], Schema=schema)
    page = console.connect(secured, f"/user-pools/{pool.id}")
    console.click("Create user")
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("Email", exact=True).fill("ada@example.com")
    dialog.get_by_label("name", exact=True).fill("Ada")
    dialog.get_by_label("Mark the address as verified").check()
    dialog.get_by_label("Temporary password").fill("short")
    console.click("Create user")
    expect(dialog.get_by_role("alert")).to_contain_text("Invalid password")
    console.check("user-pool-create-user")
    dialog.get_by_label("Temporary password").fill(PASSWORD)
    console.click("Create user")
    expect(page.get_by_role("heading", level=1)).to_have_text("ada@example.com")
    page.get_by_role("navigation", name="Breadcrumbs").get_by_role("link", name="customers").click()
    expect(names(page)).to_have_text(["ada@example.com"])
    console.click("ada@example.com")
    expect(value(page, "email_verified")).to_have_text("true")
    assert pool.sign_in("ada@example.com", PASSWORD)["ChallengeName"] == "NEW_PASSWORD_REQUIRED"

    console.click("Set password")
    dialog.get_by_label("New password").fill(f"{PASSWORD}2")
    dialog.get_by_label("Temporary").uncheck()
    console.check("user-pool-set-password")
    console.click("Set password")
    expect(page.get_by_text("Confirmed", exact=True)).to_be_visible()
    assert "AuthenticationResult" in pool.sign_in("ada@example.com", f"{PASSWORD}2")

    change_user(console, "Delete", "Delete user")
    expect(page.get_by_text("No users yet")).to_be_visible()
    page.go_back()
    expect(page.get_by_text("This user does not exist")).to_be_visible()


def test_user_is_created_with_an_invitation_instead_of_a_password(console, new_node):
    pool = Pool(new_node)
    page = console.connect(new_node, f"/user-pools/{pool.id}")
    console.click("Create user")
    dialog = page.get_by_role("dialog")
    dialog.get_by_label("User name").fill("grace")
    dialog.get_by_label("Send an invitation").check()
    dialog.get_by_label("Email").fill("grace@example.com")
    with page.expect_request(lambda request: request.headers.get("x-amz-target", "").endswith("CreateUser")) as sent:
        console.click("Create user")
    assert sent.value.post_data_json.keys() == {"UserPoolId", "Username", "UserAttributes", "DesiredDeliveryMediums"}
    expect(page.get_by_text("Force change password")).to_be_visible()


def test_user_is_confirmed_signed_out_disabled_and_enabled(console, secured):
    pool = Pool(secured)
    pool.api.sign_up(ClientId=pool.client_id, Username="ada", Password=PASSWORD)
    page = console.connect(secured, f"/user-pools/{pool.id}/user?name=ada")
    expect(page.get_by_text("Unconfirmed")).to_be_visible()
    change_user(console, "Confirm", "Confirm user")
    token = pool.sign_in("ada", PASSWORD)["AuthenticationResult"]["RefreshToken"]
    pool.refresh(token)
    change_user(console, "Sign out everywhere", "Sign out user")
    with pytest.raises(ClientError, match="NotAuthorizedException"):
        pool.refresh(token)

    console.click("Disable")
    console.check("user-pool-disable")
    console.click("Disable user")
    expect(page.get_by_text("Disabled", exact=True)).to_be_visible()
    with pytest.raises(ClientError, match="NotAuthorizedException"):
        pool.sign_in("ada", PASSWORD)
    change_user(console, "Enable", "Enable user")
    assert "AuthenticationResult" in pool.sign_in("ada", PASSWORD)


def test_key_that_may_only_read_users_is_denied_a_change(console, secured):
    pool = Pool(secured)
    pool.create_user("ada")
    reader = create_user(secured, allow(["cognito-idp:ListUsers", "cognito-idp:AdminGetUser"]))
    page = console.connect(secured, f"/user-pools/{pool.id}", key=(reader.access_key, reader.secret_key))
    expect(page.get_by_role("alert")).to_contain_text("cognito-idp:DescribeUserPool")
    console.click("ada")
    console.click("Delete")
    console.click("Delete user")
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("cognito-idp:AdminDeleteUser")
