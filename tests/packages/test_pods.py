"""Tests the lifecycle of the pods of deploy/kubernetes."""

import shutil

from cluster import wait_until
from containers import ANY_CONTAINER
from pods import CONTAINER
from user import make_certificate


def test_pods_serve_https_and_functions(kubernetes):
    certificate = make_certificate(kubernetes.secret("stator-tls"), *ANY_CONTAINER)
    kubernetes.changed = {"STATOR_FUNCTIONS_SANDBOX": "best-effort"}
    kubernetes.install()
    kubernetes.user(2, certificate).check_tables_and_functions()
    assert kubernetes.pods[0].execute(*CONTAINER["lifecycle"]["preStop"]["exec"]["command"]).returncode == 0


def test_pod_waiting_for_join_secret_can_be_stopped(kubernetes):
    pod = kubernetes.start(1)
    wait_until(lambda: "Waiting" in pod.log.read_text(), description="the pod's waiting message")
    pod.stop()


def test_pods_rejoin_after_restart_with_new_addresses(kubernetes):
    kubernetes.install()
    kubernetes.user(0).write()
    kubernetes.pods[0].stop()
    kubernetes.start(0)
    kubernetes.wait_until_healthy()

    # Restart all pods at once, after the join Secret has been deleted.
    for pod in kubernetes.pods.values():
        pod.kill()
    (kubernetes.secret("stator-join") / "secret").unlink()
    kubernetes.start(1)
    wait_until(lambda: kubernetes.passes(1, "livenessProbe"), description="the liveness probe")
    assert not kubernetes.passes(1, "readinessProbe")
    kubernetes.start(2)
    kubernetes.start(0)
    kubernetes.wait_until_healthy()
    assert kubernetes.user(1).can_read_item()


def test_first_pod_rejoins_after_losing_its_volume(kubernetes):
    kubernetes.install()
    kubernetes.user(0).write()
    kubernetes.pods[0].kill()
    shutil.rmtree(kubernetes.folder / "data-stator-0")

    # The pod must not bootstrap a new cluster, even if a failed `kubectl exec` has left the Secret empty.
    kubernetes.secret("stator-join", secret="")
    pod = kubernetes.start(0)
    wait_until(lambda: "stator-1.stator-peers" in pod.log.read_text(), description="an attempt to join")
    pod.kill()

    wait_until(lambda: kubernetes.pods[1].execute("stator", "nodes", "remove", "1").returncode == 0, 120, "the removal")
    kubernetes.create_join_secret(by=1)
    kubernetes.start(0)
    kubernetes.wait_until_healthy()
    assert kubernetes.user(0).can_read_item()
