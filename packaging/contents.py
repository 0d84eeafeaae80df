"""Lists the third-party code in the binary with its licences, and builds a CycloneDX bill of materials."""

import json
import re
import tomllib
from pathlib import Path
from urllib.parse import quote

from program import ROOT, WORKSPACE, output

LICENCE_FILE = re.compile(r"(licen[cs]e|copying|copyright|notice|unlicense)([-._].*)?", re.IGNORECASE)
# Skips the parts of bundled C and C++ projects that are not compiled in, and RocksDB's GPL texts, because RocksDB is
# also available under the Apache licence.
NOT_LINKED = re.compile(r"(^|/)(tests?|examples|programs|contrib|snappy)/|^rocksdb/(.*/)?COPYING(\.A?GPLv\d)?$")
# The console's build writes this file. Each package's section starts with `NAME VERSION (LICENCE)`.
CONSOLE_LICENCES = ROOT / "console/dist/assets/licenses.txt"


def crates(program, features):
    """Returns the third-party crates that `stator` depends on, without build and test dependencies.

    Cargo reports the features of the whole workspace, so the list may include a few crates that are not linked.
    """
    command = [
        "cargo",
        "metadata",
        "--locked",
        "--format-version=1",
        f"--filter-platform={program.machine}-unknown-linux-gnu",
    ]
    command += [f"--features=stator/{feature}" for feature in features.split(",") if feature]
    metadata = json.loads(output(*command, cwd=ROOT))
    known = {package["id"]: package for package in metadata["packages"]}
    uses = {node["id"]: node["deps"] for node in metadata["resolve"]["nodes"]}
    waiting, found = [id for id in metadata["workspace_members"] if known[id]["name"] == "stator"], set()
    while waiting:
        id = waiting.pop()
        if id not in found and not any("proc-macro" in target["kind"] for target in known[id]["targets"]):
            found.add(id)
            waiting += [
                used["pkg"] for used in uses[id] if any(dep_kind["kind"] is None for dep_kind in used["dep_kinds"])
            ]
    locked = tomllib.loads((ROOT / "Cargo.lock").read_text())["package"]
    checksums = {(crate["name"], crate["version"]): crate.get("checksum") for crate in locked}
    third_party = sorted((known[id] for id in found if known[id]["source"]), key=title)
    return [crate | {"checksum": checksums[crate["name"], crate["version"]]} for crate in third_party]


def title(crate):
    return f"{crate['name']} {crate['version']}"


def expression(crate):
    """Returns the crate's licence as an SPDX expression. Old crates use the invalid form `MIT/Apache-2.0`."""
    if not crate["license"]:
        raise SystemExit(f"{title(crate)} declares no licence")
    return re.sub(r"\s*/\s*", " OR ", crate["license"])


def licences(crates):
    """Returns the list of crates, followed by each distinct licence text with the crates that include it.

    The licences of the web console's packages come last.
    """
    texts = {}
    for crate in crates:
        folder = Path(crate["manifest_path"]).parent
        for path in sorted(folder.rglob("*")):
            name = str(path.relative_to(folder))
            if (
                LICENCE_FILE.fullmatch(path.name)
                and path.suffix != ".rs"
                and path.is_file()
                and not NOT_LINKED.search(name)
            ):
                texts.setdefault(path.read_text(errors="replace").strip(), []).append(f"{title(crate)}: {name}")
    parts = ["Stator contains Rust's standard library (MIT OR Apache-2.0) and these crates.\n"]
    parts += [f"{title(crate)}: {expression(crate)}  {crate['repository'] or ''}".rstrip() for crate in crates]
    for text, sources in texts.items():
        parts += ["", "=" * 100, *sources, "=" * 100, "", text]
    parts += ["", "=" * 100, "The web console contains these npm packages.", "=" * 100, ""]
    return "\n".join([*parts, CONSOLE_LICENCES.read_text()])


def of_crate(crate):
    return {
        "type": "library",
        "name": crate["name"],
        "version": crate["version"],
        "purl": f"pkg:cargo/{crate['name']}@{quote(crate['version'])}",
        "licenses": [{"expression": expression(crate)}],
        "hashes": [{"alg": "SHA-256", "content": crate["checksum"]}],
    }


def of_console():
    """Returns the CycloneDX components for the npm packages in the web console."""
    packages = re.findall(r"(?:\A|^-{80}\n\n)(\S+) (\S+) \((.+)\)$", CONSOLE_LICENCES.read_text(), re.MULTILINE)
    return [
        {
            "type": "library",
            "name": name,
            "version": version,
            "purl": f"pkg:npm/{quote(name)}@{quote(version)}",
            "licenses": [{"expression": licence}],
        }
        for name, version, licence in packages
    ]


def of_deb(fields):
    """Returns the CycloneDX component for a Debian package. Its licence is in the image's /usr/share/doc."""
    name, version = fields["Package"], fields["Version"]
    purl = f"pkg:deb/debian/{quote(name)}@{quote(version)}?arch={fields['Architecture']}"
    return {"type": "library", "name": name, "version": version, "purl": purl}


def bill_of_materials(program, components):
    stator = {
        "type": "application",
        "name": "stator",
        "version": program.version,
        "licenses": [{"expression": WORKSPACE["license"]}],
    }
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.5",
        "version": 1,
        "metadata": {"component": stator},
        "components": components,
    }
