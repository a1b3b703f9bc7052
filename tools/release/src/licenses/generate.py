"""Makes libraries.txt and libraries.json from the crates' sources. cargo-bundle-licenses finds the crates' own texts.

Both files are committed, so that tools/package and its test need not build that program.
"""

import json
import re
import sys
from collections import defaultdict
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import quote

from .common import COMPONENTS, TEXTS, TOOLS, Json, Refusal, output_of
from .crates import CRATE_PROPERTY, PACKAGE_FOLDERS, Crate, only_version_of
from .policy import POLICY, Policy, Vendored

BUNDLER = "cargo-bundle-licenses@5.0.0"
# Apache-2.0 demands a crate's NOTICE, and the other files name further authors. The bundler takes none of them.
FURTHER_FILES = ["NOTICE*", "COPYRIGHT*", "*THIRD-PARTY*"]
HEADER = """\
The licences of the libraries in raftkv and raftkv-loadgen. `tools/release/licenses generate` writes this file.

Each text follows the libraries to which it applies. Where a library offers a choice, its MIT licence appears, or else Apache-2.0.
"""


@dataclass(frozen=True)
class Library:
    # The entry in the bill of materials.
    component: Json
    texts: list[str]


class Sources:
    """The unpacked crates in cargo's cache."""

    def __init__(self) -> None:
        metadata = json.loads(output_of("cargo", "metadata", "--locked", "--format-version=1"))
        self.packages = {(package["name"], package["version"]): package for package in metadata["packages"]}
        self.dependencies = {
            node["id"]: {each["name"] for each in node["deps"]} for node in metadata["resolve"]["nodes"]
        }

    def folder(self, name: str, version: str | None = None) -> Path:
        return Path(self.packages[name, version or only_version_of(name)]["manifest_path"]).parent

    def compiles_c(self, crate: Crate) -> bool:
        return not self.dependencies[self.packages[crate.name, crate.version]["id"]].isdisjoint({"cc", "cmake"})


def generate(crates: list[Crate], policy: Policy) -> dict[Path, str]:
    """Returns the content of each file."""
    sources = Sources()
    known = {name for work in policy.vendored for name in (work.crate, work.compiled_by)}
    for crate in crates:
        if sources.compiles_c(crate) and crate.name not in known:
            raise Refusal(f"{crate} compiles C; describe that code under [[vendored]] in {POLICY.name}")
    bundle = bundled_texts()
    libraries = [describe_vendored(work, sources) for work in policy.vendored]
    libraries += [describe_crate(crate, bundle[str(crate)], policy, sources) for crate in crates]
    # One line for each library keeps the difference after an update short.
    lines = ",\n".join(json.dumps(library.component) for library in libraries)
    return {TEXTS: join_texts(libraries), COMPONENTS: f"[\n{lines}\n]\n"}


def bundled_texts() -> dict[str, list[str]]:
    """The texts of each crate, by "NAME VERSION". A text that the bundler can't find is "NOT FOUND"."""
    root = TOOLS / BUNDLER
    program = root / "bin/cargo-bundle-licenses"
    if not program.exists():
        print(f"building {BUNDLER} into {root}", file=sys.stderr)
        output_of("cargo", "install", "--quiet", "--debug", "--locked", "--root", root, BUNDLER)
    # cargo metadata has fetched the crates already.
    command = ["env", "CARGO_NET_OFFLINE=true", str(program), "--format=json", "--prefer=MIT,Apache-2.0"]
    # The bundler covers only the package of its working directory.
    bundles = [json.loads(output_of(*command, folder=folder)) for folder in PACKAGE_FOLDERS.values()]
    return {
        f"{entry['package_name']} {entry['package_version']}": [license["text"] for license in entry["licenses"]]
        for bundle in bundles
        for entry in bundle["third_party_libraries"]
    }


def describe_crate(crate: Crate, bundled: list[str], policy: Policy, sources: Sources) -> Library:
    texts = [text for text in bundled if text != "NOT FOUND"]
    if (not bundled or texts != bundled) and crate.name not in policy.further_texts:
        raise Refusal(f"a licence text of {crate} was not found; name it under [further_texts] in {POLICY.name}")
    for location in policy.further_texts.get(crate.name, []):
        name, path = location.split("/", 1)
        texts.append(read_notice(sources.folder(name) / path))
    folder = sources.folder(crate.name, crate.version)
    texts += [read_notice(path) for pattern in FURTHER_FILES for path in sorted(folder.glob(pattern))]
    entry = component(crate.name, crate.version, crate.license, f"pkg:cargo/{crate.name}@{quote(crate.version)}")
    if crate.checksum:
        entry["hashes"] = [{"alg": "SHA-256", "content": crate.checksum}]
    entry["properties"] = [{"name": CRATE_PROPERTY, "value": str(crate)}]
    return Library(entry, texts)


def describe_vendored(work: Vendored, sources: Sources) -> Library:
    folder = sources.folder(work.crate)
    match = re.search(work.version_pattern, read_file(folder / work.version_file))
    if not match:
        raise Refusal(f"{folder / work.version_file} has no version of {work.name}; correct {POLICY.name}")
    version = ".".join(part.lstrip("0") or "0" for part in match.groups())
    entry = component(work.name, version, work.license, f"pkg:generic/{work.name.lower().replace(' ', '-')}@{version}")
    entry["externalReferences"] = [{"type": "website", "url": work.source}]
    entry["properties"] = [{"name": CRATE_PROPERTY, "value": f"{work.crate} {only_version_of(work.crate)}"}]
    return Library(entry, [read_notice(folder / path) for path in work.texts])


def component(name: str, version: str, license: str, package_url: str) -> Json:
    """A library in the form of CycloneDX."""
    licenses = [{"expression": license}]
    return {"type": "library", "name": name, "version": version, "licenses": licenses, "purl": package_url}


def read_file(path: Path) -> str:
    if not path.is_file():
        raise Refusal(f"{path} does not exist; correct {POLICY.name}")
    return path.read_text(encoding="utf-8")


def read_notice(path: Path) -> str:
    """The whole of a text file, or the comment with the licence in a file of C."""
    text = read_file(path)
    if path.suffix not in (".c", ".h"):
        return text
    comments: list[str] = re.findall(r"/\*.*?\*/", text, re.DOTALL)
    for comment in comments:
        if "Copyright" in comment and "Permission" in comment:
            return comment
    raise Refusal(f"{path} has no comment with a licence; correct {POLICY.name}")


def join_texts(libraries: list[Library]) -> str:
    """Libraries with the same text share one copy of it."""
    headings: dict[str, list[str]] = defaultdict(list)
    for library in libraries:
        entry = library.component
        heading = f"{entry['name']} {entry['version']} ({entry['licenses'][0]['expression']})"
        tidy_texts = ["\n".join(line.rstrip() for line in text.splitlines()).strip("\n") for text in library.texts]
        for text in dict.fromkeys(tidy_texts):
            headings[text].append(heading)
    sections = ["\n".join(["#" * 100, *names, "#" * 100, "", text, ""]) for text, names in headings.items()]
    return "\n".join([HEADER, *sections])
