"""The HAProxy block of docs/guides/one-address.md, with Debian's package and its service. tests/clients has the faults."""

from containers import ANY_CONTAINER, BRIDGE
from using import User, from_page, make_certificate


def test_the_commands_of_the_page(machine, kubernetes):
    certificate = make_certificate(kubernetes.secret("stator-tls"), *ANY_CONTAINER)
    kubernetes.install()
    block = from_page("apt-get install haproxy", "one-address.md")
    for number, pod in kubernetes.pods.items():
        block = block.replace(f"10.0.0.{number + 1}:", f"{pod.address}:")
    machine.run(block)
    user = User(machine, BRIDGE.ip, certificate)
    user.write()
    assert "haproxy" in machine.run("stat --format %U $(sed s,^,/proc/, /sys/fs/cgroup/system.slice/haproxy.service/cgroup.procs)").split()
    kubernetes.pods[0].kill()
    assert user.finds_what_was_written()
