"""Reads the HCL examples from the Markdown pages."""

import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGE = ROOT / "docs/services/terraform.md"


def all_pages():
    names = subprocess.check_output(["git", "ls-files", "*.md"], cwd=ROOT, text=True).splitlines()
    return [ROOT / name for name in names]


def hcl_blocks():
    pattern = re.compile(r"^ *```(?:hcl|terraform|tf)\n(.*?)^ *```", re.MULTILINE | re.DOTALL)
    return [block for page in all_pages() for block in pattern.findall(page.read_text())]


def provider_block():
    (block,) = [block for block in hcl_blocks() if block.startswith('provider "aws"')]
    return block


def examples():
    """Returns all examples except the provider block as one configuration, because they refer to each other."""
    provider = provider_block()
    return "\n".join(block for block in hcl_blocks() if block != provider)
