"""Installs each package in a clean environment and tests `stator dev`, functions and HTTPS."""

import os
import subprocess
import sys
import time
from contextlib import contextmanager
from types import SimpleNamespace

import pytest
from cluster import wait_until
from user import DIST, ROOT_VARIABLES, User, from_guide, line_from_guide, make_certificate, packaged

DEV = from_guide("pip install").splitlines()[-1]


def by_pip(folder):
    subprocess.run([sys.executable, "-m", "venv", folder], check=True)
    return f". {folder}/bin/activate\n{line_from_guide('pip install')}"


def by_npm(folder):
    variables = f"npm_config_prefix={folder} npm_config_cache={folder}/cache npm_config_offline=true"
    return f"export {variables}\n{line_from_guide('npm install')}"


def by_tar(folder):
    return f"mkdir -p {folder}/bin && tar -xf dist/*.tar.gz --strip-components=1 -C {folder}/bin"


@contextmanager
def started(command, folder, variables):
    log = folder / f"{command[1]}.log"
    environment = {"PATH": f"{command[0].parent}:{os.environ['PATH']}", "HOME": folder, **variables}
    with log.open("wb") as file:
        process = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file, env=environment)
    try:
        yield SimpleNamespace(process=process, log=log)
        process.terminate()
        assert process.wait(60) == 0, log.read_text()
    finally:
        process.kill()


@pytest.mark.parametrize("install", [by_pip, by_npm, by_tar])
def test_installed_package_serves_tables_functions_and_https(install, network, tmp_path):
    (tmp_path / "dist").symlink_to(DIST)
    commands, stator = install(tmp_path / "installed"), tmp_path / "installed/bin/stator"
    begin = time.monotonic()
    subprocess.run(["bash", "-ec", commands], cwd=tmp_path, check=True, stdout=subprocess.DEVNULL)
    with started([stator, *DEV.split()[1:]], tmp_path, {}) as node:
        user = User(node, "127.0.0.1")
        print(f"installed and serving after {time.monotonic() - begin:.1f} s")
        user.check_tables_and_functions()
    certificate = make_certificate(tmp_path, "IP:127.0.0.1")
    tls = ["--tls-cert", certificate, "--tls-key", certificate.with_suffix(".key")]
    with started([stator, "start", "--data", tmp_path / "data", *tls], tmp_path, ROOT_VARIABLES) as node:
        User(node, "127.0.0.1", certificate).check_tables_and_functions()


def install_deb(machine):
    machine.run(line_from_guide("apt install").replace("amd64", machine.run("dpkg --print-architecture").strip()))


def test_stator_dev_runs_after_deb_install_while_the_service_is_disabled(machine):
    begin = time.monotonic()
    install_deb(machine)
    assert (
        machine.run("systemctl is-active stator || systemctl is-enabled stator", check=False) == "inactive\ndisabled\n"
    )
    machine.run(f"{DEV} > dev.log 2>&1 &")
    user = User(machine, "127.0.0.1")
    print(f"installed and serving after {time.monotonic() - begin:.1f} s")
    user.write()


def test_service_keeps_its_data_through_crash_reboot_upgrade_and_package_purge(machine):
    install_deb(machine)
    machine.run("apt-get install python3 nodejs")
    data, settings = machine.root / "var/lib/stator", machine.root / "etc/stator/stator.toml"
    assert data.stat().st_mode & 0o777 == 0o700 and data.stat().st_uid != 0
    certificate = make_certificate(settings.parent, "IP:127.0.0.1")
    changed = settings.read_text() + 'tls-cert = "/etc/stator/tls.crt"\ntls-key = "/etc/stator/tls.key"\n'
    settings.write_text(changed)

    def service(name):
        return machine.run(f"systemctl show --value --property {name} stator").strip()

    output = machine.run(from_guide("systemctl enable"))
    key = machine.run(f"{output}echo $AWS_ACCESS_KEY_ID $AWS_SECRET_ACCESS_KEY").split()
    # Check functions too, because the systemd unit must allow the full function sandbox.
    User(machine, "127.0.0.1", certificate, key).check_tables_and_functions()
    assert machine.run(f"stat --format %U /proc/{service('MainPID')}") == "stator\n"
    assert "Started stator.service" in machine.run(from_guide("journalctl"))

    machine.run(f"kill -9 {service('MainPID')}")
    wait_until(lambda: service("NRestarts") == "1", description="a restart")
    assert User(machine, "127.0.0.1", certificate, key).can_read_item()
    machine.reboot()
    assert User(machine, "127.0.0.1", certificate, key).can_read_item()

    # An upgrade does not restart the service.
    before = service("MainPID")
    machine.run("dpkg --install dist/*.deb")
    assert settings.read_text() == changed and service("MainPID") == before
    machine.run("apt-get purge stator")
    machine.run(f"test ! -e /proc/{before}")
    assert (data / "identity").exists() and not (machine.root / "usr/bin/stator").exists()


# The sizes with WebAssembly and Parquet, rounded up. docs/design/build.md says what they consist of.
@pytest.mark.parametrize(
    ("pattern", "megabytes"), [("*.deb", 27), ("*.whl", 38), ("*.tgz", 38), ("*.tar.gz", 38), ("*.oci.tar", 114)]
)
def test_package_size_is_within_limit(pattern, megabytes):
    assert packaged(pattern).stat().st_size <= megabytes * 1_000_000
