"""pycognito: signs in with SRP, verifies the tokens with the pool's keys, and manages the account."""

import pytest
from pycognito import Cognito
from pycognito.exceptions import ForceChangePasswordException

import cluster as clusters
from user_pools import PASSWORD, Pool


@pytest.fixture(scope="module")
def pool(tmp_path_factory):
    nodes = clusters.started_nodes(tmp_path_factory.mktemp("pycognito"), 1)
    # With `endpoint_url`, pycognito expects that URL in the issuer.
    nodes.nodes[0].arguments += ["--user-pool-issuer", nodes.nodes[0].endpoint]
    yield Pool(clusters.start(nodes))
    nodes.kill()


def connect(pool, app, name):
    cluster, secret = pool.cluster, app.description.get("ClientSecret")
    keys = {"access_key": cluster.access_key, "secret_key": cluster.secret_key}
    settings = {"endpoint_url": cluster.nodes[0].endpoint}
    return Cognito(pool.id, app.id, username=name, client_secret=secret, boto3_client_kwargs=settings, **keys)


@pytest.mark.parametrize("has_secret", [False, True])
def test_user_registers_signs_in_refreshes_and_signs_out(pool, has_secret):
    user = connect(pool, pool.client(GenerateSecret=has_secret), f"ada-{has_secret}")
    user.set_base_attributes(email="ada@example.com")
    user.register(user.username, PASSWORD)
    user.admin_confirm_sign_up()
    user.authenticate(PASSWORD)
    assert user.id_claims["email"] == "ada@example.com"
    user.renew_access_token()
    user.update_profile({"given_name": "Ada"})
    assert user.get_user().given_name == "Ada"
    user.change_password(PASSWORD, PASSWORD + "2")
    user.logout()
    user.admin_authenticate(PASSWORD + "2")


def test_invited_user_answers_the_challenge_for_a_new_password(pool):
    user = connect(pool, pool.app, "grace")
    user.admin_create_user("grace", temporary_password=PASSWORD)
    with pytest.raises(ForceChangePasswordException):
        user.authenticate(PASSWORD)
    user.new_password_challenge(PASSWORD, PASSWORD + "2")
    user.authenticate(PASSWORD + "2")
