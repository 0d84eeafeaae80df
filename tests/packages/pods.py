"""Runs the pods of deploy/kubernetes without Kubernetes, with the manifest's command, variables, mounts and probes."""

import json
import os
import re

import yaml
from cluster import ROOT_KEY, ROOT_SECRET, wait_until
from user import ROOT, User, responds_ok

(SET,) = [
    part
    for part in yaml.safe_load_all((ROOT / "deploy/kubernetes/stator.yaml").read_text())
    if part["kind"] == "StatefulSet"
]
POD = SET["spec"]["template"]["spec"]
(CONTAINER,) = POD["containers"]
NAMESPACE = "shop"


class Kubernetes:
    def __init__(self, image, network, folder):
        self.image, self.network, self.folder = image, network, folder
        self.pods, self.changed = {}, {}
        self.secret("stator-root", id=ROOT_KEY, secret=ROOT_SECRET)

    def secret(self, name, **values):
        """Creates or updates a Secret and returns its folder. Running pods see the change."""
        (self.folder / name).mkdir(exist_ok=True)
        for key, value in values.items():
            (self.folder / "new").write_text(value)
            (self.folder / "new").rename(self.folder / name / key)
        return self.folder / name

    def variables(self, pod, container):
        known = {}
        for variable in container["env"]:
            match variable:
                case {"value": value}:
                    value = re.sub(r"\$\((\w+)\)", lambda found: known[found[1]], value)
                case {"valueFrom": {"fieldRef": field}}:
                    value = {"metadata.name": pod, "metadata.namespace": NAMESPACE}[field["fieldPath"]]
                case {"valueFrom": {"secretKeyRef": secret}}:
                    value = (self.folder / secret["name"] / secret["key"]).read_text()
            known[variable["name"]] = value
        return self.image.variables | known | self.changed

    def start(self, number, pod=POD):
        name, security, (container,) = f"stator-{number}", pod["securityContext"], pod["containers"]
        volume = self.folder / f"data-{name}"
        volume.mkdir(exist_ok=True)
        os.chown(volume, 0, security["fsGroup"])
        volume.chmod(0o2775)
        volumes = {
            each["name"]: self.secret(each["secret"]["secretName"]) for each in pod["volumes"] if "secret" in each
        }
        volumes["data"] = volume
        mounts = {
            mount["mountPath"]: volumes[mount["name"]] for mount in container["volumeMounts"] if mount["name"] != "tmp"
        }
        user, domain_name = (
            f"{security['runAsUser']}:{security['runAsGroup']}",
            f"{name}.{SET['spec']['serviceName']}.{NAMESPACE}.svc",
        )
        variables = self.variables(name, container)
        self.pods[number] = self.network.run(
            self.image.root, container["command"], name, variables, mounts, user, domain_name
        )
        return self.pods[number]

    def passes(self, number, probe):
        http_get = CONTAINER[probe]["httpGet"]
        (port,) = [port["containerPort"] for port in CONTAINER["ports"] if port["name"] == http_get["port"]]
        return responds_ok(f"http://{self.pods[number].address}:{port}{http_get['path']}")

    def create_join_secret(self, by):
        wait_until(lambda: self.passes(by, "readinessProbe"), 120, "readiness")
        self.secret(
            "stator-join",
            secret=wait_until(lambda: self.pods[by].execute("stator", "join-secret").stdout, description="a secret"),
        )

    def wait_until_healthy(self):
        def is_healthy(pod):
            assert pod.process.poll() is None, pod.log.read_text()
            result = pod.execute("stator", "status", "--json")
            return result.returncode == 0 and sum(node["alive"] for node in json.loads(result.stdout)["nodes"]) == 3

        wait_until(lambda: all(map(is_healthy, self.pods.values())), 180, "HEALTHY with three nodes")
        wait_until(lambda: all(self.passes(number, "readinessProbe") for number in self.pods), description="readiness")

    def install(self):
        for number in (2, 1, 0):
            self.start(number)
        self.create_join_secret(by=0)
        self.wait_until_healthy()

    def user(self, number, certificate=None):
        return User(self.pods[number], self.pods[number].address, certificate)
