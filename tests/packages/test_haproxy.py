"""Runs the HAProxy block of docs/guides/one-address.md with Debian's package and service.

The fault tests are in tests/clients.
"""

from containers import ANY_CONTAINER, BRIDGE
from user import User, from_guide, make_certificate


def test_guide_haproxy_setup_survives_a_node_failure(machine, kubernetes):
    certificate = make_certificate(kubernetes.secret("stator-tls"), *ANY_CONTAINER)
    kubernetes.install()
    block = from_guide("apt-get install haproxy", "one-address.md")
    for number, pod in kubernetes.pods.items():
        block = block.replace(f"10.0.0.{number + 1}:", f"{pod.address}:")
    machine.run(block)
    user = User(machine, BRIDGE.ip, certificate)
    user.write()
    assert (
        "haproxy"
        in machine.run(
            "stat --format %U $(sed s,^,/proc/, /sys/fs/cgroup/system.slice/haproxy.service/cgroup.procs)"
        ).split()
    )
    kubernetes.pods[0].kill()
    assert user.can_read_item()
