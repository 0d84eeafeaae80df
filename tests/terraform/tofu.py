"""Runs OpenTofu and the AWS provider that `setup/terraform` installs, without a provider registry."""

import http.server
import json
import os
import re
import shutil
import signal
import subprocess
import threading
from pathlib import Path

import pages
from cluster import wait_until

HERE = Path(__file__).parent
# The provider polls a deleted queue for over two minutes, and only then deletes its dead-letter queue.
COMMAND_SECONDS_MAX = 600
# The provider announces itself under this address, while OpenTofu's default is registry.opentofu.org.
REQUIRED_PROVIDERS = """
terraform {
  required_providers {
    aws = { source = "registry.terraform.io/hashicorp/aws" }
  }
}
"""


def installation():
    path = os.environ.get("STATOR_TERRAFORM")
    if not path:
        raise RuntimeError("STATOR_TERRAFORM is not set: set it to the output of setup/terraform")
    return Path(path)


class FallbackEndpoint(http.server.ThreadingHTTPServer):
    """Records and refuses the calls that would go to AWS, because the provider block has no endpoint for them."""

    class Handler(http.server.BaseHTTPRequestHandler):
        def refuse(self):
            self.server.requests.append(f"{self.requestline} {self.headers.get('X-Amz-Target', '')}")
            self.send_error(400)

        do_GET = do_HEAD = do_POST = do_PUT = do_DELETE = refuse

    def __init__(self):
        super().__init__(("127.0.0.1", 0), self.Handler)
        self.requests, self.endpoint = [], f"http://127.0.0.1:{self.server_port}"
        threading.Thread(target=self.serve_forever, daemon=True).start()


class Provider:
    """A provider process to which each `tofu` command attaches. This saves several starts in each command.

    The process holds one provider configuration at a time. So it cannot serve aliases or concurrent commands.
    """

    def __init__(self, folder):
        (program,) = installation().glob("plugins/*/hashicorp/aws/*/*/terraform-provider-aws*")
        self.log, self.fallback = folder / "provider.log", FallbackEndpoint()
        environment = {
            "HOME": folder,
            "AWS_ENDPOINT_URL": self.fallback.endpoint,
            "AWS_EC2_METADATA_SERVICE_ENDPOINT": self.fallback.endpoint,
            # The default level would log every attribute of every request.
            "TF_LOG_SDK": "warn",
        }
        with self.log.open("wb") as log:
            self.process = subprocess.Popen(
                [program, "-debug"], stdin=subprocess.DEVNULL, stdout=log, stderr=log, env=environment, cwd=folder
            )

    def wait_address(self):
        """Returns the value for TF_REATTACH_PROVIDERS."""

        def address():
            assert self.process.poll() is None, f"the provider exited:\n{self.log.read_text()}"
            with self.log.open() as log:
                matches = (re.search(r"TF_REATTACH_PROVIDERS='(.+)'", line) for line in log)
                return next(filter(None, matches), None)

        return wait_until(address, 120, "the provider to start")[1]

    def stop(self):
        # After SIGINT the provider removes its socket.
        self.process.send_signal(signal.SIGINT)
        try:
            self.process.wait(30)
        finally:
            self.process.kill()
            self.fallback.shutdown()
            self.fallback.server_close()


class Tofu:
    """A working directory with the provider block of docs/services/terraform.md, pointed at `endpoint`.

    `variables` is passed to every command. Actions have the names of `tofu -json`, such as "update" and "replace".
    """

    def __init__(self, folder, provider, endpoint, access_key, secret_key):
        self.folder, self.provider, self.variables = folder, provider, {}
        block = pages.provider_block().replace("http://127.0.0.1:8000", endpoint)
        for name, value in [("access_key", access_key), ("secret_key", secret_key)]:
            block = re.sub(rf'{name} *= "[^"]*"', f'{name} = "{value}"', block)
        folder.mkdir()
        (folder / "provider.tf").write_text(REQUIRED_PROVIDERS + block)
        (folder / "empty.tfrc").touch()

    def load(self, name):
        """Copies the configuration from the folder `name` beside this file."""
        shutil.copytree(HERE / name, self.folder, dirs_exist_ok=True)

    def run(self, *command):
        (self.folder / "terraform.tfvars.json").write_text(json.dumps(self.variables))
        environment = {
            "HOME": self.folder,
            "TF_CLI_CONFIG_FILE": self.folder / "empty.tfrc",
            "TF_REATTACH_PROVIDERS": self.provider.wait_address(),
        }
        done = subprocess.run(
            [installation() / "bin" / "tofu", *command, "-no-color"],
            cwd=self.folder,
            env=environment,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=COMMAND_SECONDS_MAX,
        )
        stray, self.provider.fallback.requests = self.provider.fallback.requests, []
        assert not stray, f"the provider block in docs/services/terraform.md lacks an endpoint for {stray}"
        return done

    def _actions(self, *command):
        """Runs a command. Returns the planned action for the address of each resource that changes."""
        # The provider mostly sleeps, so handle all independent resources at once.
        done = self.run(*command, "-json", "-parallelism=32")
        messages = [json.loads(line) for line in done.stdout.splitlines()]
        errors = [message["diagnostic"] for message in messages if message["@level"] == "error"]
        report = [f"{error.get('address', '')}: {error['summary']}\n{error['detail']}" for error in errors]
        if done.returncode != 0:
            raise CommandError("\n".join([f"tofu {command[0]} failed:", *report, done.stderr]))
        changes = [message["change"] for message in messages if message["type"] == "planned_change"]
        return {change["resource"]["addr"]: change["action"] for change in changes if change["action"] != "read"}

    def plan(self):
        return self._actions("plan")

    def apply(self, *options):
        return self._actions("apply", "-auto-approve", *options)

    def destroy(self):
        return self._actions("destroy", "-auto-approve")

    def converge(self):
        """Applies the configuration, asserts that the next plan is empty, and returns the applied actions."""
        actions = self.apply()
        done = self.run("plan", "-detailed-exitcode")
        assert done.returncode == 0, f"the plan after an apply is not empty:\n{done.stdout}{done.stderr}"
        return actions

    def outputs(self):
        state = json.loads((self.folder / "terraform.tfstate").read_text())
        return {name: output["value"] for name, output in state["outputs"].items()}


class CommandError(Exception):
    """A `tofu` command failed. The message has its diagnostics."""
