"""The Access pages, the explanation of requests, and the console with keys that may do little."""

import re
from urllib.parse import urlencode

from playwright.sync_api import expect

from browser import MARKUP, new_key
from iam import allow, create_role, create_user, deny, iam_client, policy, trust_policy
from tables import create_table

TENANT = {"ForAllValues:StringEquals": {"dynamodb:LeadingKeys": ["${aws:username}"]}}
TRAP = "allows requests without dynamodb:LeadingKeys, such as a Scan of the whole table"


def heading(page, name):
    return page.get_by_role("heading", name=name, exact=True)


def region(page, name):
    return page.get_by_role("region", name=name, exact=True)


def create_policy(iam, name, *statements):
    return iam.create_policy(PolicyName=name, PolicyDocument=policy(*statements))["Policy"]["Arn"]


def explain(console, action, keys=""):
    console.page.get_by_label("Action", exact=True).fill(action)
    console.page.get_by_label("Condition keys").fill(keys)
    console.click("Explain")


def test_access_pages_show_each_entity_and_deactivate_a_key(console, secured):
    iam = iam_client(secured)
    page = console.connect(secured, "/access")
    expect(page.get_by_text("No users yet")).to_be_visible()

    old_key = new_key(secured)
    boundary = create_policy(iam, "only-dynamodb", allow("dynamodb:*"))
    readers = create_policy(iam, "read-orders", allow("dynamodb:GetItem"))
    iam.create_policy_version(PolicyArn=readers, PolicyDocument=policy(allow("dynamodb:Query")), SetAsDefault=True)
    ada = create_user(secured, allow("dynamodb:Scan", **TENANT), name="ada@example.com", PermissionsBoundary=boundary)
    iam.create_group(GroupName="support")
    iam.add_user_to_group(GroupName="support", UserName=ada.name)
    iam.attach_group_policy(GroupName="support", PolicyArn=readers)
    marked = allow("dynamodb:PutItem", StringEquals={"aws:PrincipalTag/team": MARKUP})
    create_role(secured, marked, name="checkout", Description=MARKUP)

    page.reload()
    expect(page.get_by_role("row", name=old_key[0])).to_contain_text("Unrestricted")
    expect(page.get_by_role("row", name=ada.name)).not_to_contain_text("Unrestricted")
    console.check("access-users")
    console.click(old_key[0])
    expect(page.get_by_text("This user is unrestricted")).to_be_visible()

    page.go_back()
    page.get_by_role("link", name=ada.name).click()
    expect(heading(page, ada.name)).to_be_visible()
    page.reload()
    expect(page.get_by_text(TRAP)).to_be_visible()
    expect(page.get_by_role("region", name="Permissions boundary")).to_contain_text("dynamodb:*")
    for verb, status in [("Deactivate", "Inactive"), ("Activate", "Active")]:
        console.click(f"{verb} {ada.access_key}")
        console.click(verb)
        expect(page.get_by_role("cell", name=status, exact=True)).to_be_visible()
        assert iam.list_access_keys(UserName=ada.name)["AccessKeyMetadata"][0]["Status"] == status
    assert ada.secret_key not in page.content()
    console.check("access-user")

    console.click("support")
    expect(region(page, "Users")).to_contain_text(ada.name)
    console.click("read-orders")
    expect(region(page, "Policy document")).to_contain_text("dynamodb:Query")
    expect(region(page, "Groups")).to_contain_text("support")
    console.check("access-policy")
    page.get_by_label("Version").select_option("v1")
    expect(region(page, "Policy document")).to_contain_text("dynamodb:GetItem")
    expect(page.get_by_text("This version is not in effect")).to_be_visible()
    console.click("Policies")
    expect(page.get_by_role("row", name="read-orders")).to_contain_text("v2")

    console.go("/access/roles/checkout")
    expect(region(page, "Trust policy")).to_contain_text("lambda.amazonaws.com")
    expect(page.get_by_role("region", name="Inline policy of role checkout")).to_contain_text("<img src=x")
    console.check("access-role")


def test_list_with_more_than_50_entities_has_pages(console, new_node):
    iam = iam_client(new_node)
    for number in range(51):
        iam.create_group(GroupName=f"team-{number:02}")
    page = console.connect(new_node, "/access/groups")
    names = region(page, "Groups").get_by_role("link")
    expect(names).to_have_count(50)
    console.click("Next")
    expect(names).to_have_text(["team-50"])
    console.click("Previous")
    expect(names).to_have_count(50)


def test_explanation_highlights_the_deciding_statement_or_names_the_layer_without_an_allow(console, secured):
    client, iam = secured.client(), iam_client(secured)
    arn = create_table(client, "orders", Tags=[{"Key": "team", "Value": "shop"}])
    client.put_resource_policy(ResourceArn=arn, Policy=policy(deny("dynamodb:DeleteTable", arn) | {"Principal": "*"}))
    actions = [f"dynamodb:{name}" for name in ["Query", "Scan", "PutItem", "GetItem"]]
    ada = create_user(
        secured,
        allow("dynamodb:DeleteItem", arn),
        allow(["dynamodb:Query", "dynamodb:Scan"], arn, **TENANT) | {"Sid": "OwnItems"},
        name="ada",
        PermissionsBoundary=create_policy(iam, "shop-boundary", allow(actions)),
    )
    tagged = allow("dynamodb:GetItem", StringEquals={"aws:ResourceTag/team": "shop"})
    iam.create_group(GroupName="shop")
    iam.add_user_to_group(GroupName="shop", UserName="ada")
    iam.attach_group_policy(GroupName="shop", PolicyArn=create_policy(iam, "shop-tables", tagged))
    page = console.connect(secured, "/access/users/ada")
    console.click("Explain a request")
    expect(page.get_by_label("Principal", exact=True)).to_have_value(ada.arn)
    page.get_by_label("Resource", exact=True).fill("orders")
    marks, denial = page.locator("mark"), page.get_by_role("alert")

    explain(console, "dynamodb:Scan")
    expect(page.get_by_text("Allowed", exact=True)).to_be_visible()
    expect(marks.first).to_contain_text("OwnItems")
    expect(marks.first).not_to_contain_text("DeleteItem")
    expect(page.get_by_text(TRAP)).to_be_visible()
    expect(page.get_by_role("status").filter(has_text="Missing condition keys")).to_contain_text("LeadingKeys")
    console.check("access-explain")

    explain(console, "dynamodb:Query", "dynamodb:LeadingKeys=ada\ndynamodb:LeadingKeys=grace")
    expect(denial).to_contain_text("No identity-based policy allows dynamodb:Query")
    expect(denial).not_to_contain_text("boundary")
    explain(console, "dynamodb:DeleteItem")
    expect(denial).to_contain_text("The permissions boundary does not allow dynamodb:DeleteItem")
    expect(denial).not_to_contain_text("identity-based")
    explain(console, "dynamodb:GetItem")
    expect(marks.first).to_contain_text("aws:ResourceTag/team")
    explain(console, "dynamodb:DeleteTable")
    expect(denial).to_contain_text("denied by: Resource policy")
    page.reload()
    expect(marks).to_contain_text(["dynamodb:DeleteTable"])
    console.check("access-explain-denied")

    console.go(f"/access/explain?{urlencode({'principal': ada.arn + '-gone', 'action': 'dynamodb:Scan'})}")
    expect(denial).to_contain_text("No user, group or role has the ARN")

    console.go("/tables/orders/settings")
    console.click("Edit policy")
    page.get_by_role("textbox", name="Policy").fill(policy(allow("dynamodb:*", arn, **TENANT) | {"Principal": "*"}))
    expect(page.get_by_role("dialog")).to_contain_text(TRAP)


def test_key_that_may_only_query_opens_its_table_and_stops_polling_the_health(console, secured):
    arn = create_table(secured.client(), "orders", ids=["ada", "grace"])
    user = create_user(secured, allow(["dynamodb:DescribeTable", "dynamodb:Query"], arn), name="support")
    targets = []
    console.page.on("request", lambda request: targets.append(request.headers.get("x-amz-target")))
    console.page.clock.install()
    page = console.connect(secured, key=(user.access_key, user.secret_key))
    expect(page.get_by_role("link", name="Cluster health: Not permitted")).to_be_visible()
    expect(page.get_by_role("alert")).to_contain_text("dynamodb:ListTables")
    page.clock.run_for(30_000)
    console.check("tables-denied")

    page.get_by_label("Table name").fill("orders")
    console.click("Open table")
    expect(page.get_by_role("alert")).to_contain_text("dynamodb:Scan")
    expect(page.get_by_role("alert")).to_contain_text("iam:SimulatePrincipalPolicy")
    expect(page.get_by_text("2 items")).to_be_visible()
    page.get_by_label("id (partition key)").fill("ada")
    console.click("Query")
    expect(region(page, "Items").locator("tbody tr")).to_contain_text(["ada"])
    assert targets.count("StatorAdmin.DescribeCluster") == 1

    page.go_back()
    console.click("Explain this denial")
    for label, value in [("Principal", user.arn), ("Action", "dynamodb:Scan"), ("Resource", arn)]:
        expect(page.get_by_label(label, exact=True)).to_have_value(value)
    expect(page.get_by_role("alert")).to_contain_text("perform: iam:SimulatePrincipalPolicy")
    console.click(f"Sign out {user.access_key}")
    console.sign_in(secured.access_key, secured.secret_key)
    expect(page.get_by_role("alert")).to_contain_text("No identity-based policy allows dynamodb:Scan")
    expect(page.get_by_role("link", name="Cluster health: Healthy")).to_be_visible()


def test_temporary_credentials_sign_in_with_their_token_and_a_denial_is_explained_for_their_role(console, secured):
    user = create_user(secured)
    role = create_role(secured, allow("iam:*"), trust=trust_policy(AWS=user.arn), name="auditor", Path="/staff/")
    issued = user.client("sts").assume_role(RoleArn=role, RoleSessionName="ada")["Credentials"]
    key = issued["AccessKeyId"], issued["SecretAccessKey"]
    page = console.open(secured.nodes[0].endpoint, "/tables").page
    console.sign_in(*key)
    expect(page.get_by_role("alert")).to_contain_text("add the session token")
    console.sign_in(*key, issued["SessionToken"])
    expect(heading(page, "Tables")).to_be_visible()
    page.reload()
    console.click("Explain this denial")
    expect(page.get_by_label("Principal", exact=True)).to_have_value(re.compile("assumed-role/auditor/ada$"))
    expect(page.get_by_role("alert")).to_contain_text("No identity-based policy allows dynamodb:ListTables")
    expect(page.get_by_role("region", name="Inline policy of role auditor")).to_contain_text("iam:*")
