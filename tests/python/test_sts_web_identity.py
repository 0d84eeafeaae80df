"""AssumeRoleWithWebIdentity, with a local issuer that has a private CA."""

import subprocess
import time

import boto3
import pytest

import cluster as clusters
from cluster import REGION, wait_until
from iam import allow, create_role, denied, iam_client, policy, unique
from oidc import AUDIENCE, SUBJECT, Issuer, Key, Server, encode
from test_audit import events, last, text
from test_functions import refused
from test_sts_kms import connect, fetch
from test_sts_sessions import signed_with, succeeds

ACTION = "AssumeRoleWithWebIdentity"
KEYS = {kind: Key(kind, kind) for kind in ("P-256", "P-384", "RSA")}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("issuer"))
    yield server
    server.close()


@pytest.fixture(scope="module")
def trusting(tmp_path_factory, server):
    """A node that trusts the CA of `server`."""
    nodes = clusters.started_nodes(tmp_path_factory.mktemp("oidc"), 1, "--oidc-ca-file", str(server.ca_file))
    cluster = clusters.start(nodes)
    yield cluster
    cluster.kill()


class Federation:
    """A registered issuer, and a role that one of its subjects may assume to list the tables."""

    def __init__(self, cluster, server):
        self.sts, self.issuer = (connect("sts", cluster), Issuer(server, unique("id"), *KEYS.values()))
        provider = iam_client(cluster).create_open_id_connect_provider(Url=self.issuer.url, ClientIDList=[AUDIENCE])
        self.provider = provider["OpenIDConnectProviderArn"]
        claims = {f"{self.issuer.name}:sub": SUBJECT, f"{self.issuer.name}:aud": AUDIENCE}
        trust = {
            "Effect": "Allow",
            "Principal": {"Federated": self.provider},
            "Action": [f"sts:{ACTION}", "sts:TagSession", "sts:SetSourceIdentity"],
            "Condition": {"StringEquals": claims},
        }
        self.role = create_role(
            cluster,
            allow("dynamodb:ListTables", StringEquals=claims | {"aws:FederatedProvider": self.provider}),
            allow("dynamodb:DescribeLimits", StringEquals={"aws:PrincipalTag/team": "red"}),
            trust=policy(trust),
        )

    def assume(self, token, **more):
        return self.sts.assume_role_with_web_identity(
            RoleArn=self.role, RoleSessionName="pod", WebIdentityToken=token, **more
        )

    def error(self, token):
        return refused(self.assume, token=token)[1]


@pytest.fixture
def federation(trusting, server):
    return Federation(trusting, server)


def test_every_supported_algorithm_gives_a_session_whose_policies_can_test_the_claims(trusting, federation):
    issuer = federation.issuer
    for kind, algorithms in {"RSA": ["RS256", "RS384", "RS512"], "P-256": ["ES256"], "P-384": ["ES384"]}.items():
        for algorithm in algorithms:
            reply = federation.assume(issuer.token(KEYS[kind], algorithm))
            signed_with(trusting, reply).list_tables()
    assert (reply["Provider"], reply["SubjectFromWebIdentityToken"]) == (issuer.url, SUBJECT)
    assert reply["Audience"] == AUDIENCE
    assert len(issuer.requests()) == 2
    narrowed = federation.assume(issuer.token(), Policy=policy(allow("dynamodb:GetItem")))
    with denied("no session policy allows"):
        signed_with(trusting, narrowed).list_tables()


def test_botocore_gets_credentials_from_a_token_file(trusting, federation, tmp_path, monkeypatch):
    (tmp_path / "token").write_text(federation.issuer.token() + "\n")
    for name in ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN", "AWS_PROFILE"):
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("AWS_ROLE_ARN", federation.role)
    monkeypatch.setenv("AWS_WEB_IDENTITY_TOKEN_FILE", str(tmp_path / "token"))
    monkeypatch.setenv("AWS_ENDPOINT_URL_STS", trusting.nodes[0].endpoint)
    session = boto3.Session(region_name=REGION)
    session.client("dynamodb", endpoint_url=trusting.nodes[0].endpoint).list_tables()
    assert session.get_credentials().method == "assume-role-with-web-identity"


def test_each_wrong_claim_is_refused_with_its_error(federation):
    now = int(time.time())
    for claims, code in [
        ({"aud": "other"}, "InvalidIdentityToken"),
        ({"aud": None}, "InvalidIdentityToken"),
        ({"azp": "other"}, "InvalidIdentityToken"),
        ({"exp": now - 600}, "ExpiredTokenException"),
        ({"exp": None}, "InvalidIdentityToken"),
        ({"nbf": now + 3600}, "InvalidIdentityToken"),
        ({"sub": None}, "InvalidIdentityToken"),
        ({"sub": "system:serviceaccount:shop:other"}, "AccessDenied"),
        ({"iss": federation.issuer.name}, "InvalidIdentityToken"),
        ({"https://aws.amazon.com/tags": {"principal_tags": {"team": ["red", "blue"]}}}, "InvalidIdentityToken"),
    ]:
        assert federation.error(federation.issuer.token(**claims)) == code, claims
    federation.assume(federation.issuer.token(aud="other", azp=AUDIENCE))
    federation.assume(federation.issuer.token(aud=["other", AUDIENCE]))


def test_token_without_the_issuers_signature_is_refused(federation):
    _, payload, signature = federation.issuer.token().split(".")
    for token in [
        federation.issuer.token(Key("P-256", "P-256")),
        f"{encode({'alg': 'none'})}.{payload}.",
        f"{encode({'alg': 'HS256', 'kid': 'RSA'})}.{payload}.{signature}",
        "not a token",
    ]:
        assert federation.error(token) == "InvalidIdentityToken"


def test_token_of_another_issuer_is_refused_and_an_unregistered_issuer_is_not_contacted(trusting, server, federation):
    unregistered = Issuer(server, unique("id"), KEYS["P-256"])
    assert federation.error(unregistered.token()) == "InvalidIdentityToken" and not unregistered.requests()
    assert federation.error(Federation(trusting, server).issuer.token()) == "AccessDenied"


def test_tags_and_source_identity_in_the_token_become_those_of_the_session(trusting, federation):
    prefix = "https://aws.amazon.com/"
    for claims in ({"tags": {"principal_tags": {"team": ["red"]}}}, {"tags/principal_tags/team": "red"}):
        claims = {prefix + name: value for name, value in (claims | {"source_identity": "ada"}).items()}
        reply = federation.assume(federation.issuer.token(**claims))
        assert reply["SourceIdentity"] == "ada"
        signed_with(trusting, reply).describe_limits()
    with denied():
        signed_with(trusting, federation.assume(federation.issuer.token())).describe_limits()


@pytest.mark.slow
def test_rotated_key_is_fetched_and_the_withdrawn_key_is_then_refused(federation):
    old = federation.issuer.token()
    federation.assume(old)
    federation.issuer.publish(Key("new", "P-256"))
    wait_until(lambda: succeeds(federation.assume, federation.issuer.token()), description="the new key")
    assert federation.error(old) == "InvalidIdentityToken"


def test_issuer_whose_keys_cannot_be_fetched_safely_is_a_communication_error(trusting, server, tmp_path):
    other_server = Server(tmp_path)
    try:
        untrusted = Federation(trusting, other_server)
        plain, missing, large = (Federation(trusting, server) for _ in range(3))
        plain.issuer.discovery["jwks_uri"] = plain.issuer.discovery["jwks_uri"].replace("https:", "http:")
        missing.issuer.discovery["jwks_uri"] += "-missing"
        large.issuer.discovery["padding"] = "x" * 300_000
        for federation in (untrusted, plain, missing, large):
            # Unlike boto3, `fetch` does not retry this error.
            form = f"Action={ACTION}&Version=2011-06-15&RoleSessionName=pod&RoleArn={federation.role}"
            status, root = fetch(trusting.nodes[0].endpoint, f"{form}&WebIdentityToken={federation.issuer.token()}")
            assert (status, root.findtext(".//{*}Code")) == (400, "IDPCommunicationError")
    finally:
        other_server.close()


def test_other_operations_still_need_a_signature(trusting, federation):
    for action in ("AssumeRole", "GetSessionToken", "GetAccessKeyInfo", "GetCallerIdentity"):
        form = f"Action={action}&Version=2011-06-15&RoleSessionName=pod&RoleArn={federation.role}"
        status, root = fetch(trusting.nodes[0].endpoint, form)
        assert (status, root.findtext(".//{*}Code")) == (403, "MissingAuthenticationToken")


def test_audit_log_names_role_provider_and_subject_without_the_token_and_limits_refusals(trusting, federation):
    node, token = trusting.nodes[0], federation.issuer.token()
    started = time.monotonic()
    refusals = []
    for _ in range(30):
        with denied() as raised:
            federation.assume(federation.issuer.token(sub="other"))
        refusals.append(raised.value.response["ResponseMetadata"]["RequestId"])
    seconds = time.monotonic() - started
    event = last(node, ACTION, requestID=federation.assume(token)["ResponseMetadata"]["RequestId"])
    expected = {"roleArn": federation.role, "provider": federation.issuer.url, "subject": SUBJECT}
    assert expected.items() <= event["requestParameters"].items()
    assert event["responseElements"]["credentials"]["accessKeyId"].startswith("ASIA")
    assert token.split(".")[2] not in text(node) + node.log.read_text()
    assert sum(event.get("requestID") in refusals for event in events(node, ACTION)) <= seconds + 1


def test_ca_file_without_a_certificate_stops_the_start(tmp_path):
    (tmp_path / "empty.pem").write_text("")
    command = [clusters.binary(), "start", "--data", tmp_path / "data", "--oidc-ca-file", tmp_path / "empty.pem"]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30)
    assert done.returncode != 0 and "--oidc-ca-file" in done.stderr
