"""The alerts and dashboard in deploy/monitoring, and their documentation.

Prometheus must accept them, and a node must export every metric that they mention.
"""

import json
import re
import subprocess
from pathlib import Path

import pytest
from botocore.exceptions import ClientError

import cluster as clusters
from region import Region
from test_backup_commands import stator
from test_cluster_backup import connect
from test_functions import lambda_client
from test_global_tables import create_replica
from test_status import create_function
from test_triggers import STREAM, create_table

ROOT = Path(__file__).parents[2]
FOLDER = ROOT / "deploy" / "monitoring"
ALERTS, DASHBOARD = (FOLDER / "alerts.yaml").read_text(), (FOLDER / "dashboard.json").read_text()
PAGE = (ROOT / "docs/operations/runbook.md").read_text()


def promtool(*words):
    tool = subprocess.run([ROOT / "setup" / "promtool"], stdout=subprocess.PIPE, text=True, check=True).stdout.strip()
    subprocess.run([tool, *words], cwd=FOLDER, check=True)


def test_alerts_pass_promtool_tests_and_are_documented():
    promtool("check", "config", "prometheus.yaml")
    promtool("test", "rules", "alerts-test.yaml")
    for alert in re.findall(r"alert: (\w+)", ALERTS):
        assert f"\n### {alert}\n" in PAGE
        assert f" runbook: docs/operations/runbook.md#{alert.lower()}\n" in ALERTS
        assert alert in (FOLDER / "alerts-test.yaml").read_text()


def test_dashboard_queries_are_valid_promql(tmp_path):
    queries = [target["expr"] for panel in json.loads(DASHBOARD)["panels"] for target in panel["targets"]]
    rules = [
        {"record": f"panel:{number}", "expr": query.replace("$__rate_interval", "1m")}
        for number, query in enumerate(queries)
    ]
    (tmp_path / "rules").write_text(json.dumps({"groups": [{"name": "dashboard", "rules": rules}]}))
    promtool("check", "rules", tmp_path / "rules")


def test_node_exports_every_referenced_metric(tmp_path):
    (tmp_path / "away").mkdir()
    home, away = Region(tmp_path, "us-east-1"), Region(tmp_path / "away", "eu-west-1")
    cluster = clusters.start(clusters.with_web(home.cluster))
    try:
        connect("sqs", cluster).create_queue(QueueName="jobs")
        sns = connect("sns", cluster)
        topic = sns.create_topic(Name="lost")["TopicArn"]
        sns.subscribe(TopicArn=topic, Protocol="sqs", Endpoint=topic.replace(":sns:", ":sqs:"))
        sns.publish(TopicArn=topic, Message="for a queue that does not exist")
        clusters.wait_until(lambda: "stator_discarded_total{" in home.node.metrics(), description="the discard")
        clusters.start(away.cluster)
        home.link(away)
        clusters.wait_until(
            lambda: "stator_regions_up{" in home.node.metrics(), description="the first check of the region"
        )
        # Some metrics have no series until an error has occurred.
        client, (node,) = cluster.client(), cluster.nodes
        with pytest.raises(ClientError):
            client.describe_table(TableName="orders")
        create_table(client, "global")
        create_replica(client, "global", region="eu-west-1")
        create_table(client, "orders", StreamSpecification=STREAM)
        create_function(cluster, "bad")
        stream = client.describe_table(TableName="orders")["Table"]["LatestStreamArn"]
        lambda_client(cluster).create_event_source_mapping(
            FunctionName="bad", EventSourceArn=stream, StartingPosition="TRIM_HORIZON"
        )
        client.put_item(TableName="orders", Item={"pk": {"S": "a"}})
        stator(node, "backup", "schedule", "orders")
        failing, lag = 'stator_triggers_failing{function="bad"}', 'stator_consumers_lag_seconds{consumer="triggers"}'
        for series in (failing, lag, "stator_balance_node_load{", "stator_messages_entity_bytes{"):
            clusters.wait_until(lambda: series in node.metrics(), description=series)
        clusters.wait_until(
            lambda: "stator_anti_entropy_undecided_items{" in node.metrics(), description="the first anti-entropy pass"
        )
        exported = set(re.findall(r"^\w+", node.metrics(), re.MULTILINE))
    finally:
        cluster.kill()
        away.cluster.kill()
    assert set(re.findall(r"\bstator_\w+", ALERTS + DASHBOARD + PAGE)) - exported == set()
