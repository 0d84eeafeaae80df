"""Runs each script in this directory against one node and three nodes. Each script tests one npm client."""

import os
import subprocess
from pathlib import Path

import pytest

from cluster import ROOT_KEY, free_ports

HERE = Path(__file__).parent
# Shared helper modules, which are not test scripts.
SHARED = {"stator", "dax"}
SCRIPTS = sorted(script.stem for script in HERE.glob("*.js") if script.stem not in SHARED)
SECONDS_MAX = 180


def test_npm_client_script_list_is_not_empty():
    assert "aws_sdk" in SCRIPTS


@pytest.mark.parametrize("script", SCRIPTS)
def test_npm_client_script_passes(script, cluster, environment):
    (port,) = free_ports(1)
    done = subprocess.run(
        # Some libraries leave timers behind that would keep the process running after its last test.
        [os.environ["STATOR_NODE"], "--test-force-exit", f"{script}.js"],
        cwd=HERE,
        env=environment
        | {
            "PATH": os.environ["PATH"],
            "HOME": os.environ["HOME"],
            "NODE_PATH": os.environ["STATOR_NODE_MODULES"],
            "STATOR_FREE_PORT": str(port),
            "STATOR_ACCELERATOR": cluster.nodes[-1].accelerator,
            "STATOR_ENFORCES_POLICIES": "1" if cluster.access_key == ROOT_KEY else "",
        },
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
        timeout=SECONDS_MAX,
    )
    assert done.returncode == 0, done.stdout + done.stderr
