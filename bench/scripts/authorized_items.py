"""The CPU cost of IAM policies, and the delay of revocations. A benchmark, not a test.

    bench/scripts/run authorized_items --baseline OLDER_BINARY --rounds 35

It compares the CPU time of GetItem and PutItem on one node: a role with three policies and a LeadingKeys condition,
against the root key on the baseline. Then it revokes keys and policies on one of three nodes, and measures the time
until each node refuses them. The exit status is 1 if a goal is missed.
"""

import json
import statistics
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from pathlib import Path

import cluster as clusters
from botocore.exceptions import ClientError
from iam import allow, create_role, create_user, deny, iam_client, policy, trust_policy

from ..measuring import log, read_arguments, wait_idle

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
    """Creates `users` users and a role with POLICIES. Returns the variables of a session of the role."""
    iam, user = iam_client(cluster), create_user(cluster, allow("sts:AssumeRole"))
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: iam.create_user(UserName=f"user-{number}"), range(1, users)))
    role = create_role(cluster, trust=trust_policy(AWS=user.arn), name="bench")
    for name, statement in POLICIES.items():
        arn = iam.create_policy(PolicyName=name, PolicyDocument=policy(statement))["Policy"]["Arn"]
        iam.attach_role_policy(RoleName="bench", PolicyArn=arn)
    session = user.client("sts").assume_role(RoleArn=role, RoleSessionName="bench")["Credentials"]
    return {
        "AWS_ACCESS_KEY_ID": session["AccessKeyId"],
        "AWS_SECRET_ACCESS_KEY": session["SecretAccessKey"],
        "AWS_SESSION_TOKEN": session["SessionToken"],
    }


def cpu_us(cluster, credentials, workload, milliseconds, *more):
    """Returns the node's CPU time per request, in microseconds."""
    (node,) = cluster.nodes
    report = node.log.with_name("bench.json")
    command = [clusters.binary(), "bench", "--endpoints", node.endpoint, "--workloads", workload, "--keep", *more]
    command += ["--warmup", "100ms", "--duration", f"{milliseconds}ms", "--pids", str(node.process.pid)]
    subprocess.run([*command, "--json", report], env=credentials, capture_output=True, check=True)
    (summary,) = json.loads(report.read_text())["summary"]
    assert not summary["failed"], summary
    return summary["medians"]["server_cpu_us_per_operation"]


def compare_cpu(args):
    """Returns whether the goal is met. The turns are short, because a shared machine's speed changes within seconds."""
    with ExitStack() as stack:
        cases = {
            BASELINE: (stack.enter_context(running(1, args.baseline)), root_credentials()),
            "root key": (stack.enter_context(running(1)), root_credentials()),
        }
        for users in (1, args.users):
            cluster = stack.enter_context(running(1))
            cases[f"role, users: {users}"] = (cluster, role_credentials(cluster, users))
        for case in cases.values():
            cpu_us(*case, "get", args.milliseconds)
        wait_idle(cluster)
        ratios = []
        for workload in ("get", "put"):
            rounds = [
                {name: cpu_us(*case, workload, args.milliseconds, "--reuse") for name, case in cases.items()}
                for _ in range(args.rounds)
            ]
            for name in cases:
                low, ratio, high = statistics.quantiles([used[name] / used[BASELINE] for used in rounds])
                cost = statistics.median(used[name] for used in rounds)
                log(f"{workload}, {name}: {cost:.1f} us, {ratio:.3f} x baseline (quartiles {low:.2f}, {high:.2f})")
                ratios.append(ratio)
    return max(ratios) <= CPU_RATIO_MAX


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
        milliseconds=(500, "duration of each turn"),
        revocations=(20, "number of revocations of each kind"),
    )
    return 0 if all([compare_cpu(args), measure_revocations(args.revocations)]) else 1


if __name__ == "__main__":
    sys.exit(main())
