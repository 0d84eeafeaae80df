"""A user pool for tests, and the client's side of SRP."""

import base64
import hashlib
import hmac
import json
import secrets

from iam import unique
from web import connect

PASSWORD = "Correct-horse-1"
FLOWS = [f"ALLOW_{flow}_AUTH" for flow in ("USER_PASSWORD", "USER_SRP", "REFRESH_TOKEN", "ADMIN_USER_PASSWORD")]
# The prime of RFC 3526, section 4.
N = int(
    "FFFFFFFFFFFFFFFFC90FDAA22168C234C4C6628B80DC1CD129024E088A67CC74020BBEA63B139B22514A08798E3404DD"
    "EF9519B3CD3A431B302B0A6DF25F14374FE1356D6D51C245E485B576625E7EC6F44C42E9A637ED6B0BFF5CB6F406B7ED"
    "EE386BFB5A899FA5AE9F24117C4B1FE649286651ECE45B3DC2007CB8A163BF0598DA48361C55D39A69163FA8FD24CF5F"
    "83655D23DCA3AD961C62F356208552BB9ED529077096966D670C354E4ABC9804F1746C08CA18217C32905E462E36CE3B"
    "E39E772C180E86039B2783A2EC07A28FB5C55DF06F4C52C9DE2BCBF6955817183995497CEA956AE515D2261898FA0510"
    "15728E5A8AAAC42DAD33170D04507A33A85521ABDF1CBA64ECFB850458DBEF0A8AEA71575D060C7DB3970F85A6E1E4C7"
    "ABF5AE8CDB0933D71E8C94E04A25619DCEE3D2261AD2EE6BF12FFA06D98A0864D87602733EC86A64521F2B18177B200C"
    "BBE117577A615D6C770988C0BAD946E208E24FA074E5AB3143DB5BFCE0FD108E4B82D120A93AD2CAFFFFFFFFFFFFFFFF",
    16,
)


def claims(token):
    return json.loads(base64.urlsafe_b64decode(token.split(".")[1] + "=="))


def listed(attributes):
    return [{"Name": name, "Value": value} for name, value in attributes.items()]


def pad(number):
    return number.to_bytes(number.bit_length() // 8 + 1)


def hashed(data):
    return int.from_bytes(hashlib.sha256(data).digest())


class Pool:
    def __init__(self, cluster, **settings):
        self.cluster, self.api = cluster, connect("cognito-idp", cluster)
        self.created = self.api.create_user_pool(PoolName=unique("pool"), **settings)["UserPool"]
        self.id, self.arn = self.created["Id"], self.created["Arn"]
        self.app = self.client()

    def admin(self, operation, **parameters):
        return getattr(self.api, operation)(UserPoolId=self.id, **parameters)

    def client(self, **settings):
        created = self.admin("create_user_pool_client", ClientName="app", **{"ExplicitAuthFlows": FLOWS} | settings)
        return App(self, created["UserPoolClient"])

    def user(self, name=None, **attributes):
        """Creates a confirmed user with `PASSWORD`, and returns the name."""
        name = name or unique("user")
        self.admin("admin_create_user", Username=name, UserAttributes=listed(attributes), MessageAction="SUPPRESS")
        self.admin("admin_set_user_password", Username=name, Password=PASSWORD, Permanent=True)
        return name

    def attributes(self, name):
        return {one["Name"]: one["Value"] for one in self.admin("admin_get_user", Username=name)["UserAttributes"]}


class App:
    """An app client, which calls one node."""

    def __init__(self, pool, description, node=0):
        self.pool, self.description, self.id = pool, description, description["ClientId"]
        self.api = connect("cognito-idp", pool.cluster, node)

    def on(self, node):
        return App(self.pool, self.description, node)

    def call(self, operation, **parameters):
        return getattr(self.api, operation)(ClientId=self.id, **parameters)

    def sign_up(self, name, password=PASSWORD, **attributes):
        return self.call("sign_up", Username=name, Password=password, UserAttributes=listed(attributes))

    def initiate(self, flow, **parameters):
        return self.call("initiate_auth", AuthFlow=flow, AuthParameters=parameters)

    def respond(self, challenge, responses, **more):
        return self.call("respond_to_auth_challenge", ChallengeName=challenge, ChallengeResponses=responses, **more)

    def sign_in(self, name, password=PASSWORD, **more):
        return self.initiate("USER_PASSWORD_AUTH", USERNAME=name, PASSWORD=password, **more)["AuthenticationResult"]

    def refresh(self, tokens):
        return self.call("get_tokens_from_refresh_token", RefreshToken=tokens["RefreshToken"])["AuthenticationResult"]

    def srp_responses(self, name, password=PASSWORD):
        """Starts an SRP sign-in, and returns the responses to its challenge."""
        a, timestamp = secrets.randbits(256), "Mon Jan 1 00:00:00 UTC 2024"
        challenge = self.initiate("USER_SRP_AUTH", USERNAME=name, SRP_A=f"{pow(2, a, N):x}")["ChallengeParameters"]
        identity = (self.pool.id.split("_")[1] + challenge["USER_ID_FOR_SRP"]).encode()
        x = hashed(pad(int(challenge["SALT"], 16)) + hashlib.sha256(identity + b":" + password.encode()).digest())
        server = int(challenge["SRP_B"], 16)
        u = hashed(pad(pow(2, a, N)) + pad(server))
        secret = pow(server - hashed(pad(N) + pad(2)) * pow(2, x, N), a + u * x, N)
        key = hmac.digest(hmac.digest(pad(u), pad(secret), "sha256"), b"Caldera Derived Key\x01", "sha256")[:16]
        signed = identity + base64.b64decode(challenge["SECRET_BLOCK"]) + timestamp.encode()
        return {
            "USERNAME": challenge["USERNAME"],
            "TIMESTAMP": timestamp,
            "PASSWORD_CLAIM_SECRET_BLOCK": challenge["SECRET_BLOCK"],
            "PASSWORD_CLAIM_SIGNATURE": base64.b64encode(hmac.digest(key, signed, "sha256")).decode(),
        }
