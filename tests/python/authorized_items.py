"""The CPU cost of IAM policies, and the delay of revocations. A benchmark, not a test.

    STATOR_BINARY=PROGRAM python tests/python/authorized_items.py --baseline OLDER_BINARY

It compares the CPU time of GetItem and PutItem on one node: a role with three policies and a LeadingKeys condition,
against the root key on the baseline. Then it revokes keys and policies on one of three nodes, and measures the time
until each node refuses them. The exit status is 1 if a goal is missed.
"""

import json
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import cluster as clusters
from botocore.exceptions import ClientError
from iam import allow, create_role, create_user, deny, iam_client, policy, trust_policy
from measuring import log, read_arguments, wait_idle

CPU_RATIO_MAX = 1.05
REVOCATION_SECONDS_MAX = 1
BASELINE = "baseline, root key"
REFUSED = {"AccessDeniedException", "UnrecognizedClientException"}
TABLES = "arn:aws:dynamodb:*:*:table/stator-bench-*"
# The partition keys of `stator bench` are "user" and a number.
OWN_ITEMS = {"ForAllValues:StringLike": {"dynamodb:LeadingKeys": "user*"}, "Null": {"dynamodb:LeadingKeys": "false"}}
POLICIES = {
    "items": allow(["dynamodb:GetItem", "dynamodb:PutItem", "dynamodb:BatchWriteItem"], TABLES, **OWN_ITEMS),
    "tables": allow(["dynamodb:CreateTable", "dynamodb:DescribeTable", "dynamodb:DeleteTable"], TABLES),
    "limits": deny("dynamodb:*", "arn:aws:dynamodb:*:*:table/payroll"),
}


@contextmanager
def running(count, binary=None):
    """Yields a cluster of `count` nodes that require credentials."""
    with tempfile.TemporaryDirectory() as folder:
        cluster = clusters.started_nodes(Path(folder), count)
        for node in cluster.nodes:
            node.binary = binary or node.binary
        clusters.start(cluster)
        try:
            yield cluster
        finally:
            cluster.kill()


def root_credentials():
    return {"AWS_ACCESS_KEY_ID": clusters.ROOT_KEY, "AWS_SECRET_ACCESS_KEY": clusters.ROOT_SECRET}


def role_credentials(cluster, users):
    """Creates `users` users and a role with POLICIES. Returns a function that starts a session of the role."""
    iam, user = iam_client(cluster), create_user(cluster, allow("sts:AssumeRole"))
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: iam.create_user(UserName=f"user-{number}"), range(1, users)))
    role = create_role(cluster, trust=trust_policy(AWS=user.arn), name="bench")
    for name, statement in POLICIES.items():
        arn = iam.create_policy(PolicyName=name, PolicyDocument=policy(statement))["Policy"]["Arn"]
        iam.attach_role_policy(RoleName="bench", PolicyArn=arn)

    def assume_role():
        session = user.client("sts").assume_role(RoleArn=role, RoleSessionName="bench")["Credentials"]
        return {
            "AWS_ACCESS_KEY_ID": session["AccessKeyId"],
            "AWS_SECRET_ACCESS_KEY": session["SecretAccessKey"],
            "AWS_SESSION_TOKEN": session["SessionToken"],
        }

    return assume_role


def cpu_us(cluster, credentials, seconds):
    """Maps each workload to the node's CPU time per request, in microseconds."""
    (node,) = cluster.nodes
    report = node.log.with_name("bench.json")
    command = [clusters.binary(), "bench", "--endpoints", node.endpoint, "--workloads", "put,get"]
    command += ["--duration", f"{seconds}s", "--pids", str(node.process.pid), "--json", str(report)]
    environment = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    subprocess.run(command, env=environment | credentials, stdout=subprocess.DEVNULL, check=True)
    wait_idle(cluster)
    summary = json.loads(report.read_text())["summary"]
    assert not any(row["failed"] for row in summary), summary
    return {row["workload"]: row["medians"]["server_cpu_us_per_operation"] for row in summary}


def compare_cpu(args):
    """Alternates between the cases, so that other load affects all alike. Returns whether the goal is met."""
    with ExitStack() as stack:
        cases = {
            BASELINE: (stack.enter_context(running(1, args.baseline)), root_credentials),
            "root key": (stack.enter_context(running(1)), root_credentials),
        }
        for users in (1, args.users):
            cluster = stack.enter_context(running(1))
            cases[f"role, users: {users}"] = (cluster, role_credentials(cluster, users))
        rounds = defaultdict(list)
        for _ in range(args.rounds):
            for case, (cluster, credentials) in cases.items():
                for workload, used in cpu_us(cluster, credentials(), args.seconds).items():
                    rounds[workload, case].append(used)
    medians = {key: statistics.median(values) for key, values in sorted(rounds.items())}
    ratios = {(workload, case): used / medians[workload, BASELINE] for (workload, case), used in medians.items()}
    for (workload, case), used in medians.items():
        log(f"{workload}, {case}: {used:.1f} us of CPU, {ratios[workload, case]:.3f} of the baseline")
    return max(ratios.values()) <= CPU_RATIO_MAX


def is_accepted(client):
    try:
        client.list_tables()
    except ClientError as error:
        if error.response["Error"]["Code"] not in REFUSED:
            raise
        return False
    return True


def revocation_seconds(cluster, revoke):
    """Returns for each node the time from sending a revocation to the node's first refusal."""
    user = create_user(cluster, allow("dynamodb:ListTables"))
    clients = [user.client("dynamodb", node) for node in range(len(cluster.nodes))]
    clusters.wait_until(lambda: all(map(is_accepted, clients)), description="the new key on all nodes")
    started = time.monotonic()

    def wait_for_refusal(client):
        while is_accepted(client):
            assert time.monotonic() < started + clusters.READY_SECONDS_MAX, "a node has missed the revocation"
        return time.monotonic() - started

    with ThreadPoolExecutor(len(clients)) as pool:
        delays = pool.map(wait_for_refusal, clients)
        revoke(user)
        return list(delays)


def measure_revocations(count):
    """Returns whether the goal is met."""
    is_met = True
    with running(3) as cluster:
        iam = iam_client(cluster)
        revocations = {
            "key": lambda user: iam.delete_access_key(UserName=user.name, AccessKeyId=user.access_key),
            "policy": lambda user: iam.delete_user_policy(UserName=user.name, PolicyName="test"),
        }
        for name, revoke in revocations.items():
            rounds = [revocation_seconds(cluster, revoke) for _ in range(count)]
            for node, delays in enumerate(zip(*rounds), 1):
                log(f"revoked {name}, node {node}: median {statistics.median(delays):.3f} s, max {max(delays):.3f} s")
                is_met &= max(delays) <= REVOCATION_SECONDS_MAX
    return is_met


def main():
    args = read_arguments(
        __doc__,
        baseline=("", "a build without IAM (default: the measured build)"),
        users=(5_000, "number of users in the large case"),
        seconds=(5, "duration of each workload"),
        revocations=(20, "number of revocations of each kind"),
    )
    return 0 if all([compare_cpu(args), measure_revocations(args.revocations)]) else 1


if __name__ == "__main__":
    sys.exit(main())
