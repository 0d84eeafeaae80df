"""Downloads and unpacks Debian packages. Their maintainer scripts are not run, so root is not required."""

import email
import os
import platform
import subprocess
from pathlib import Path

from program import output

KEYRING = "/usr/share/keyrings/debian-archive-keyring.gpg"
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache")


def sources(suite):
    """Returns a sources.list for the release `suite` that uses this machine's mirrors."""
    own = platform.freedesktop_os_release()
    lines = output(
        "apt-get", "indextargets", "--no-release-info", "--format", "$(RELEASE) $(COMPONENT) $(REPO_URI)"
    ).splitlines()
    mirrors = {
        release: uri
        for release, component, uri in (line.split(" ", 2) for line in reversed(lines))
        if component == "main"
    }
    uris = {f"{suite}{part}": mirrors.get(f"{own.get('VERSION_CODENAME')}{part}") for part in ("", "-security")}
    if own["ID"] != "debian" or None in uris.values():
        raise SystemExit("Debian with the main and security apt sources is required: see docs/guides/install.md")
    return "".join(f"deb [signed-by={KEYRING}] {uri} {release} main\n" for release, uri in uris.items())


def download(suite, names):
    """Downloads the packages and all their dependencies, even those installed here. Returns the .deb paths."""
    state = CACHE / f"stator-debian-{suite}"
    for folder in ("lists/partial", "archives/partial", "empty"):
        (state / folder).mkdir(parents=True, exist_ok=True)
    (state / "sources.list").write_text(sources(suite))
    (state / "status").touch()
    settings = {
        "Dir::State": state,
        "Dir::State::status": state / "status",
        "Dir::Cache": state,
        "Dir::Etc::SourceList": state / "sources.list",
        "Dir::Etc::SourceParts": state / "empty",
        "Dir::Etc::Preferences": state / "empty" / "none",
        "Dir::Etc::PreferencesParts": state / "empty",
        "APT::Install-Recommends": "false",
        "APT::Sandbox::User": "root",
        "Acquire::Languages": "none",
    }
    # Disable the host's apt hooks, which apply only to the host's packages.
    (state / "apt.conf").write_text(
        "#clear APT::Update;\n" + "".join(f'{name} "{value}";\n' for name, value in settings.items())
    )
    apt = ["apt-get", "-qq", "--config-file", state / "apt.conf"]
    subprocess.run([*apt, "update", "--error-on=any"], check=True)
    subprocess.run([*apt, "install", "--download-only", *names], check=True)
    # With an empty cache, apt lists every file that it needs.
    needed = output(*apt, "install", "--print-uris", "-o", f"Dir::Cache::Archives={state / 'lists'}", *names)
    return sorted(state / "archives" / line.split()[1] for line in needed.splitlines())


def unpack(suite, names, root):
    """Unpacks the packages into `root` and returns the control fields of each.

    The fields are also written to dpkg's status file, which vulnerability scanners read.
    """
    for name in ("bin", "sbin", "lib", "lib64"):
        (root / "usr" / name).mkdir(parents=True)
        (root / name).symlink_to(f"usr/{name}")
    controls = []
    for path in download(suite, names):
        files = subprocess.run(["dpkg-deb", "--fsys-tarfile", path], stdout=subprocess.PIPE, check=True).stdout
        subprocess.run(["tar", "-xp", "--keep-directory-symlink", "-C", root], input=files, check=True)
        controls.append(output("dpkg-deb", "--field", path))
    (root / "var/lib/dpkg").mkdir(parents=True, exist_ok=True)
    (root / "var/lib/dpkg/status").write_text(
        "".join(f"{control}Status: install ok installed\n\n" for control in controls)
    )
    return [email.message_from_string(control) for control in controls]
