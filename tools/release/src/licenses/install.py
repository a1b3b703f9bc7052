"""Writes the folder of licences for one program: the committed notices, and those of Rust and of Debian's libraries."""

import json
import shutil
from dataclasses import dataclass
from pathlib import Path
from string import Template
from urllib.parse import quote

from .common import COMPONENTS, LICENSES, ROOT, TEXTS, Json, Refusal, output_of
from .crates import CRATE_PROPERTY, Crate, crates_of
from .generate import component

LOADGEN = "raftkv-loadgen"
# These works are in this repository's own crates that both programs link.
SHARED_WORKS = ["Unicode Character Database"]
UNKNOWN = "unknown"
COMMON_LICENSES = Path("/usr/share/common-licenses")
RUST_LICENSES = ["Apache-2.0", "BSD-2-Clause", "LLVM-exception", "MIT", "Unicode-3.0"]
LINKING = {
    "static": "Each program is statically linked with these libraries of Debian:",
    "dynamic": "Each program loads glibc and libgcc from the system. Only the image has copies, from these packages of Debian:",
}


@dataclass(frozen=True)
class DebianLibrary:
    package: str
    version: str
    source: str
    source_version: str

    def __str__(self) -> str:
        if self.version == UNKNOWN:
            return "an unknown version, because tools/package did not build this program"
        return f"{self.package} {self.version}, from the source package {self.source} {self.source_version}"


@dataclass(frozen=True)
class Program:
    """The facts that tools/package collects about a program."""

    version: str
    commit: str
    machine: str
    linking: str
    rust: str
    glibc: DebianLibrary
    libgcc: DebianLibrary
    # The names of all programs in the package, separated by spaces.
    commands: str = "raftkv"


def parse_program(facts: str) -> Program:
    """Each line has the name of a field, and its words."""
    words = {line.split()[0]: line.split()[1:] for line in facts.splitlines()}
    glibc = DebianLibrary(*words.pop("glibc", [UNKNOWN] * 4))
    libgcc = DebianLibrary(*words.pop("libgcc", [UNKNOWN] * 4))
    return Program(glibc=glibc, libgcc=libgcc, **{name: " ".join(value) or UNKNOWN for name, value in words.items()})


def install(program: Program, glibc_copyright: Path, libgcc_copyright: Path, folder: Path) -> None:
    rust = Path(output_of("rustc", "--print=sysroot").strip()) / "share/doc/rust"
    copies = {
        "raftkv.txt": ROOT / "LICENSE",
        "libraries.txt": TEXTS,
        "rust/COPYRIGHT-library.html": rust / "COPYRIGHT-library.html",
        "glibc/copyright": glibc_copyright,
        "glibc/LGPL-2.1": COMMON_LICENSES / "LGPL-2.1",
        "libgcc/copyright": libgcc_copyright,
        "libgcc/GPL-3": COMMON_LICENSES / "GPL-3",
    } | {f"rust/{name}.txt": rust / f"licenses/{name}.txt" for name in RUST_LICENSES}
    for name, source in copies.items():
        if not source.is_file():
            raise Refusal(f"the packages need the notice {source}; use Debian, and a Rust from rustup")
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copyfile(source, folder / name)
    (folder / "README").write_text(readme(program), encoding="utf-8")
    (folder / "sbom.cdx.json").write_text(json.dumps(bill_of_materials(program), indent=2) + "\n", encoding="utf-8")


def readme(program: Program) -> str:
    glibc = program.glibc
    return Template((LICENSES / "README.template").read_text(encoding="utf-8")).substitute(
        vars(program),
        linking=LINKING[program.linking],
        glibc_source="glibc" if glibc.version == UNKNOWN else f"{glibc.source}={glibc.source_version}",
        target=f"{program.machine}-unknown-linux-gnu",
    )


def bill_of_materials(program: Program) -> Json:
    """It has no time stamp and no serial number, so the same program always gets the same file."""
    raftkv = application("raftkv", program)
    raftkv["properties"] = [
        {"name": f"raftkv:{name}", "value": vars(program)[name]} for name in ("commit", "machine", "linking")
    ]
    runtime = [
        debian_component("glibc", program.glibc, "LGPL-2.1-or-later"),
        debian_component("libgcc", program.libgcc, "GPL-3.0-or-later WITH GCC-exception-3.1"),
        component("Rust's standard library", program.rust, "MIT OR Apache-2.0", f"pkg:generic/rust-std@{program.rust}"),
    ]
    libraries = json.loads(COMPONENTS.read_text(encoding="utf-8"))
    only_in_loadgen = libraries_from(crates_of("loadgen") - crates_of("raftkv"), libraries)
    components = runtime + [entry for entry in libraries if entry not in only_in_loadgen]
    dependencies = [dependency(raftkv, components)]
    if LOADGEN in program.commands.split():
        loadgen = application(LOADGEN, program)
        components += [loadgen, *only_in_loadgen]
        shared = [entry for entry in libraries if entry["name"] in SHARED_WORKS]
        dependencies.append(dependency(loadgen, runtime + shared + libraries_from(crates_of("loadgen"), libraries)))
    for entry in [raftkv, *components]:
        entry["bom-ref"] = entry["purl"]
    return {
        "bomFormat": "CycloneDX",
        "specVersion": "1.6",
        "version": 1,
        "metadata": {"component": raftkv},
        "components": components,
        "dependencies": dependencies,
    }


def application(name: str, program: Program) -> Json:
    url = f"pkg:generic/{name}@{quote(program.version)}"
    return component(name, program.version, "Apache-2.0", url) | {"type": "application"}


def libraries_from(crates: frozenset[Crate], libraries: list[Json]) -> list[Json]:
    wanted = [{"name": CRATE_PROPERTY, "value": str(crate)} for crate in crates]
    return [entry for entry in libraries if any(each in wanted for each in entry["properties"])]


def dependency(dependent: Json, libraries: list[Json]) -> Json:
    return {"ref": dependent["purl"], "dependsOn": [entry["purl"] for entry in libraries]}


def debian_component(name: str, library: DebianLibrary, license: str) -> Json:
    if library.version == UNKNOWN:
        return component(name, UNKNOWN, license, f"pkg:generic/{name}")
    # Debian's security tracker lists its repairs by source package.
    url = f"pkg:deb/debian/{library.source}@{quote(library.source_version)}?arch=source"
    return component(name, library.source_version, license, url) | {"description": str(library)}
