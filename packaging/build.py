"""Packages an already built `stator` binary. `make package` and `make image` run this script.

Requires Python 3.11, binutils, cargo, Debian's packaging tools and, for the image, umoci. It needs neither root nor a
container engine. The packages target this machine's CPU architecture.
"""

import argparse
import hashlib
import json
import shutil
import tempfile
from pathlib import Path

import contents
import image
import packages
from program import ROOT, Program


def arguments():
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("artifact", choices=["packages", "image"])
    parser.add_argument("--binary", type=Path, required=True)
    parser.add_argument("--features", default="", help="the binary's cargo features, which determine the listed crates")
    parser.add_argument("--out", type=Path, default=ROOT / "dist")
    parser.add_argument("--compression", type=int, choices=range(1, 10), default=9, help="for the .deb and .tar.gz")
    return parser.parse_args()


def write_checksums(folder):
    lines = []
    for path in sorted(folder.glob("stator[-_]*")):
        with path.open("rb") as file:
            lines.append(f"{hashlib.file_digest(file, 'sha256').hexdigest()}  {path.name}\n")
    (folder / "SHA256SUMS").write_text("".join(lines))


def move(path, folder):
    """Moves a file into `folder` and deletes older files of the same type.

    `pip install dist/stator-*.whl` must match exactly one file.
    """
    for kind in (".deb", ".whl", ".tgz", ".tar.gz", ".oci.tar", "-program.cdx.json", "-image.cdx.json"):
        if path.name.endswith(kind):
            for earlier in folder.glob(f"stator[-_]*{kind}"):
                earlier.unlink()
    print(f"{path.stat().st_size / 1e6:6.1f} MB  {folder / path.name}", flush=True)
    shutil.move(path, folder / path.name)


def main():
    args = arguments()
    out = args.out.resolve()
    out.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix="stator-packaging-") as folder:
        work = Path(folder)
        program = Program.stripped(args.binary, work)
        crates = contents.crates(program, args.features)
        license_files = {
            "LICENSE": (ROOT / "LICENSE").read_bytes(),
            "THIRD-PARTY-LICENSES": contents.licences(crates).encode(),
        }
        components = [contents.of_crate(crate) for crate in crates] + contents.of_console()
        if args.artifact == "packages":
            move(packages.deb(program, license_files, work, args.compression), out)
            move(packages.wheel(program, license_files, work), out)
            move(packages.npm(program, license_files, work), out)
            move(packages.tarball(program, license_files, work, args.compression), out)
        else:
            archive, debs = image.build(program, license_files, work)
            move(archive, out)
            components += [contents.of_deb(deb) for deb in debs]
        bill = work / f"{program.stem}-{'program' if args.artifact == 'packages' else 'image'}.cdx.json"
        bill.write_text(json.dumps(contents.bill_of_materials(program, components), indent=1) + "\n")
        move(bill, out)
    write_checksums(out)


if __name__ == "__main__":
    main()
