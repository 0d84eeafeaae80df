"""AWS's DAX clients for Python. Versions 1 and 2 share a module name, so only one can be imported at a time."""

import importlib
import os
import sys
from contextlib import contextmanager
from pathlib import Path

import pytest

from cluster import REGION

# Version 1 needs a module that was removed in Python 3.13.
VERSIONS = ["2.1.0", "1.1.8"] if sys.version_info < (3, 13) else ["2.1.0"]


def python_path(version):
    """Returns the directory of a separately installed version, or "" if it is installed with the other clients."""
    if version != "1.1.8":
        return ""
    (folder,) = Path(os.environ["STATOR_DAX_1"]).glob("lib/python*/site-packages")
    return str(folder)


@contextmanager
def imported(version):
    """Imports the given version of `amazondax` for the duration of the context."""

    def forget():
        for name in [name for name in sys.modules if name.partition(".")[0] in ("amazondax", "antlr4")]:
            del sys.modules[name]

    with pytest.MonkeyPatch.context() as patch:
        if python_path(version):
            patch.syspath_prepend(python_path(version))
        forget()
        module = importlib.import_module("amazondax")
        assert module.__version__ == version
        yield module
        forget()


def settings(cluster):
    """Returns the arguments for a client that discovers the cluster through its last node."""
    return {
        "endpoint_url": cluster.nodes[-1].accelerator,
        "region_name": REGION,
        "aws_access_key_id": cluster.access_key,
        "aws_secret_access_key": cluster.secret_key,
    }
