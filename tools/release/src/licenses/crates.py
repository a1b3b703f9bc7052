"""Finds the foreign crates in the packaged programs, and checks them. This needs only cargo, and takes about a second."""

import json
import tomllib
from dataclasses import dataclass
from functools import cache

from .common import COMPONENTS, ROOT, Refusal, output_of
from .policy import POLICY, Policy

TARGETS = ["x86_64-unknown-linux-gnu", "aarch64-unknown-linux-gnu"]
# Cargo's package of each packaged program.
PACKAGE_FOLDERS = {"raftkv": ROOT, "loadgen": ROOT / "tools/loadgen"}
# The first words of the names of this repository's crates.
OWN_CRATES = {"raftkv", "loadgen", "linearizability"}
# The property of a component that names its crate, as "NAME VERSION".
CRATE_PROPERTY = "raftkv:crate"


@dataclass(frozen=True, order=True)
class Crate:
    name: str
    version: str
    license: str
    checksum: str | None

    def __str__(self) -> str:
        return f"{self.name} {self.version}"


def locked_crates() -> dict[tuple[str, str], str | None]:
    """The checksums in Cargo.lock, by name and version. Only crates from a registry have a checksum."""
    packages = tomllib.loads((ROOT / "Cargo.lock").read_text(encoding="utf-8"))["package"]
    return {(package["name"], package["version"]): package.get("checksum") for package in packages}


def linked_crates() -> list[Crate]:
    return sorted({crate for package in PACKAGE_FOLDERS for crate in crates_of(package)})


@cache
def crates_of(program: str) -> frozenset[Crate]:
    """Macros, build scripts and the crates of the tests are not part of the program."""
    command = ["cargo", "tree", "--locked", f"--package={program}", "--edges=normal,no-proc-macro", "--prefix=none"]
    tree = output_of(*command, "--color=never", "--format={p}|{l}|", *(f"--target={target}" for target in TARGETS))
    checksums = locked_crates()
    crates = set()
    for line in filter(None, tree.splitlines()):
        package, license, _ = line.split("|")
        name, version = package.split()[:2]
        version = version.removeprefix("v")
        checksum = checksums[name, version]
        if checksum is None and name.split("-")[0] in OWN_CRATES:
            continue
        # Old crates write a choice with a slash.
        crates.add(Crate(name, version, " OR ".join(part.strip() for part in license.split("/")), checksum))
    return frozenset(crates)


def only_version_of(name: str) -> str:
    versions = [version for other, version in locked_crates() if other == name]
    if len(versions) != 1:
        raise Refusal(f"{POLICY.name} names the crate {name}, but Cargo.lock has {len(versions)} versions of it")
    return versions[0]


def check_licenses(crates: list[Crate], policy: Policy) -> None:
    licenses = {str(crate): crate.license for crate in crates} | {work.name: work.license for work in policy.vendored}
    unfit = [
        f"  {name}: {license or 'no licence'}" for name, license in licenses.items() if not policy.accepts(license)
    ]
    if unfit:
        raise Refusal("\n".join([f"{POLICY.relative_to(ROOT)} does not accept these licences:", *unfit]))


def check_notices_are_current(crates: list[Crate], policy: Policy) -> None:
    needed = {str(crate) for crate in crates}
    needed |= {f"{work.crate} {only_version_of(work.crate)}" for work in policy.vendored}
    components = json.loads(COMPONENTS.read_text(encoding="utf-8"))
    properties = [entry for component in components for entry in component["properties"]]
    covered = {entry["value"] for entry in properties if entry["name"] == CRATE_PROPERTY}
    differences = [f"  missing: {crate}" for crate in sorted(needed - covered)]
    differences += [f"  no longer linked: {crate}" for crate in sorted(covered - needed)]
    if differences:
        raise Refusal(
            "\n".join(["the notices don't fit Cargo.lock; run tools/release/licenses generate", *differences])
        )
