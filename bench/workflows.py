"""The section that compares workflows with Temporal and Restate, and measures transitions and waiting executions."""

import asyncio
import json
import os
import statistics
import time
import uuid
from contextlib import contextmanager
from functools import partial

import web
from iam import allow, create_role, create_user, trust_policy

from . import http_client, servers, workers, workflow_peers
from .apis import ProcessTree
from .measuring import log
from .run import CONNECTIONS, BenchError, alternate
from .signed import in_lanes
from .workflow_tables import TASKS

ROUNDS = 3
TURN_SECONDS, WARMUP_SECONDS, QUIET_SECONDS = 10, 5, 60
# The number of workflows or requests in flight.
LANES = 48
# A few workflows saturate Temporal's development server. More would only make its turns longer.
TEMPORAL_LANES = 12
WAITING = 1_000_000
# A node that is slower than this fails the section.
STARTED_PER_SECOND_MIN = 100
POLL_SECONDS_MIN = 0.005
COUNTED_EXECUTIONS = 3
# The time in which a node adds a closed execution to the list of ListExecutions.
LISTING_SECONDS = 1.5
HANDLER = "exports.handle = async () => {}"
POLICY = allow(["states:*", "lambda:InvokeFunction", "dynamodb:UpdateItem"])


def _measure(server, workload, work, seconds):
    """`cpu_us` includes the processes that run the functions."""
    tree = ProcessTree(server.name, server.processes, server.ports, server.folder)
    lanes = TEMPORAL_LANES if server.name == "temporal" else LANES
    return workers.measure(tree, workload, work, lanes, seconds)[0]


async def _repeat(operation, worker, connection, _number):
    while worker.is_running():
        await operation(connection, uuid.uuid4().hex)
        worker.tally.acknowledged.append(None)


def _peer_round(run, start):
    with start(run, TASKS) as (server, run_workflow):
        work = http_client.in_lanes(lambda _: http_client.Connection(server.ports[0]), partial(_repeat, run_workflow))
        for seconds in (WARMUP_SECONDS, TURN_SECONDS):
            sample = _measure(server, "workflow", work, run.seconds(seconds))
        run.record(sample)


class Node:
    """A node with a role for state machines, and an IAM user who sends the requests."""

    def __init__(self, stator):
        self.stator, self.cluster = stator, stator.cluster
        self.user = create_user(self.cluster, POLICY)
        trust = trust_policy(Service="states.amazonaws.com")
        self.role = create_role(self.cluster, allow("lambda:InvokeFunction"), trust=trust)

    def create_machine(self, name, *states):
        """Returns the ARN of a Standard machine that runs the states in sequence."""
        ends = [*({"Next": f"Step {number}"} for number in range(1, len(states))), {"End": True}]
        named = {f"Step {number}": state | end for number, (state, end) in enumerate(zip(states, ends))}
        definition = json.dumps({"StartAt": "Step 0", "States": named})
        client = web.connect("stepfunctions", self.cluster)
        return client.create_state_machine(name=name, definition=definition, roleArn=self.role)["stateMachineArn"]

    def log_entries(self):
        """Returns the number of entries that the Raft groups of all partitions have applied."""
        partitions = self.stator.wait_until(self.cluster.nodes[0].status, "the status")["partitions"]
        return sum(replica["applied_index"] or 0 for partition in partitions for replica in partition["replicas"])

    def measure(self, workload, service, operation, seconds):
        work = in_lanes(self.user, service, partial(_repeat, operation))
        cpu = self.stator.usage()[0]
        sample = _measure(self.stator, workload, work, seconds)
        return sample | {"server_cpu_us": (self.stator.usage()[0] - cpu) / sample["operations"] * 1e6}

    def log_entries_of(self, machine_arn):
        """Returns the median for one execution. They run one at a time, because concurrent commands share entries."""
        client, counts = web.connect("stepfunctions", self.cluster), []
        for _ in range(COUNTED_EXECUTIONS):
            before = self.log_entries()
            arn = client.start_execution(stateMachineArn=machine_arn)["executionArn"]
            self.stator.wait_until(lambda: "output" in client.describe_execution(executionArn=arn), "an execution")
            time.sleep(LISTING_SECONDS)
            counts.append(self.log_entries() - before)
        return statistics.median(counts)


@contextmanager
def _node(run):
    # A node runs functions with the first Node.js on its path.
    path = os.environ["PATH"]
    os.environ["PATH"] = f"{workflow_peers.node_program().parent}{os.pathsep}{path}"
    try:
        with servers.stator(run, "stator") as stator:
            yield Node(stator)
    finally:
        os.environ["PATH"] = path


def _execute(machine_arn):
    """Returns an operation that starts an execution and polls until it has ended. No request can wait for that."""
    expected_seconds = POLL_SECONDS_MIN

    async def execute(connection, name):
        nonlocal expected_seconds
        started = await connection.call("StartExecution", stateMachineArn=machine_arn, name=name)
        pause, waited, status = expected_seconds, 0, "RUNNING"
        while status == "RUNNING":
            await asyncio.sleep(max(pause, POLL_SECONDS_MIN))
            execution = await connection.call("DescribeExecution", executionArn=started["executionArn"])
            waited += max(pause, POLL_SECONDS_MIN)
            pause, status = waited / 4, execution["status"]
        if status != "SUCCEEDED":
            raise BenchError(f"an execution failed: {execution}")
        expected_seconds = execution["stopDate"] - execution["startDate"]

    return execute


def _stator_round(run):
    with _node(run) as node:
        function, client = web.Function(node.cluster, HANDLER, "app.js", is_permitted=False), node.cluster.client()
        key = {"KeySchema": [{"AttributeName": "id", "KeyType": "HASH"}], "BillingMode": "PAY_PER_REQUEST"}
        key["AttributeDefinitions"] = [{"AttributeName": "id", "AttributeType": "S"}]
        client.create_table(TableName="items", **key)
        client.get_waiter("table_exists").wait(TableName="items", WaiterConfig={"Delay": 1})

        def update(connection, name):
            change = {"UpdateExpression": "ADD hits :one", "ExpressionAttributeValues": {":one": {"N": "1"}}}
            return connection.call("UpdateItem", TableName="items", Key={"id": {"S": name[:3]}}, **change)

        task = {"Type": "Task", "Resource": function.arn}
        invoke_path = f"/2015-03-31/functions/{function.name}/invocations"
        lengths = {"workflow": TASKS, "one-task": 1}
        machines = {name: node.create_machine(name, *[task] * length) for name, length in lengths.items()}
        turns = [
            *((name, "states", _execute(arn)) for name, arn in machines.items()),
            ("invoke", "lambda", lambda connection, _: connection.call(invoke_path)),
            ("update", "dynamodb", update),
        ]
        node.measure(*turns[0], run.seconds(WARMUP_SECONDS))
        for workload, *request in turns:
            sample = node.measure(workload, *request, run.seconds(TURN_SECONDS))
            if workload in machines:
                sample["log_entries"] = node.log_entries_of(machines[workload])
            run.record(sample)


def _waiting(run):
    with _node(run) as node:
        stator, count = node.stator, run.items(WAITING)
        arn, empty_mib = node.create_machine("waiting", {"Type": "Wait", "Seconds": 86_400}), stator.memory_mib()

        async def lane(worker, connection, first):
            for number in range(first, count, CONNECTIONS):
                await connection.call("StartExecution", stateMachineArn=arn, name=f"waiting-{number}")
                worker.tally.acknowledged.append(None)

        work = in_lanes(node.user, "states", lane)
        sample, _ = workers.measure(stator, "waiting", work, CONNECTIONS, count / STARTED_PER_SECOND_MIN)
        log(f"  started {count:,} executions")
        stator.wait_idle()
        entries, (cpu, written), seconds = node.log_entries(), stator.usage(), run.seconds(QUIET_SECONDS)
        time.sleep(seconds)
        cpu_after, written_after = stator.usage()
        quiet = {"quiet_seconds": seconds, "quiet_entries": node.log_entries() - entries}
        quiet |= {"quiet_bytes": written_after - written, "quiet_cores": (cpu_after - cpu) / seconds}
        run.record(sample | quiet | {"growth_mib": stator.memory_mib() - empty_mib})


def workflows(run):
    peers = [partial(_peer_round, start=start) for start in (workflow_peers.temporal, workflow_peers.restate)]
    for number in range(ROUNDS):
        for measure_round in alternate([_stator_round, *peers], number):
            measure_round(run)
    _waiting(run)
