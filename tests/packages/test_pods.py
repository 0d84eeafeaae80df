"""The pods of deploy/kubernetes through their life."""

import shutil

from cluster import wait_until
from containers import ANY_CONTAINER
from pods import CONTAINER
from using import make_certificate


def test_with_https_and_functions(kubernetes):
    certificate = make_certificate(kubernetes.secret("stator-tls"), *ANY_CONTAINER)
    kubernetes.changed = {"STATOR_FUNCTIONS_SANDBOX": "best-effort"}
    kubernetes.install()
    kubernetes.user(2, certificate).try_everything()
    assert kubernetes.pods[0].execute(*CONTAINER["lifecycle"]["preStop"]["exec"]["command"]).returncode == 0


def test_a_pod_that_waits_for_its_secret_can_be_stopped(kubernetes):
    pod = kubernetes.start(1)
    wait_until(lambda: "Waiting" in pod.log.read_text(), what="its word")
    pod.stop()


def test_pods_come_back_at_other_addresses(kubernetes):
    kubernetes.install()
    kubernetes.user(0).write()
    kubernetes.pods[0].stop()
    kubernetes.start(0)
    kubernetes.wait_until_well()

    # All at once, and somebody has deleted the Secret.
    for pod in kubernetes.pods.values():
        pod.kill()
    (kubernetes.secret("stator-join") / "secret").unlink()
    kubernetes.start(1)
    wait_until(lambda: kubernetes.passes(1, "livenessProbe"), what="a sign of life")
    assert not kubernetes.passes(1, "readinessProbe")
    kubernetes.start(2)
    kubernetes.start(0)
    kubernetes.wait_until_well()
    assert kubernetes.user(1).finds_what_was_written()


def test_the_first_pod_loses_its_volume(kubernetes):
    kubernetes.install()
    kubernetes.user(0).write()
    kubernetes.pods[0].kill()
    shutil.rmtree(kubernetes.folder / "data-stator-0")

    # It makes no cluster of its own, even where a failed `kubectl exec` has left the Secret empty.
    kubernetes.secret("stator-join", secret="")
    pod = kubernetes.start(0)
    wait_until(lambda: "stator-1.stator-peers" in pod.log.read_text(), what="an attempt to join")
    pod.kill()

    wait_until(lambda: kubernetes.pods[1].execute("stator", "nodes", "remove", "1").returncode == 0, 120, "the removal")
    kubernetes.let_join(by=1)
    kubernetes.start(0)
    kubernetes.wait_until_well()
    assert kubernetes.user(0).finds_what_was_written()
