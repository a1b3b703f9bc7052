"""Follows the manual's steps for a restore, and for a recovery from a surviving volume."""

import re

from .. import Failure
from ..lab import Lab
from ..manual import Block, code_of, example
from . import Object
from .expectations import RAFTKV, expect_voters, lines_with
from .pods import CLAIMS, Pod
from .release import Release
from .rendering import objects_of

BACKUPS = Block("helm", "Backups")
RESTORE = Block("helm", "Restore a backup")
TEMPLATE = "restore-pod.yaml"
RESTORE_COMMAND = r"(\[raftkv, restore, .*?\])"
RECOVER_COMMAND = r"(\[raftkv, recover, .*?\])"


def in_template(pattern: str) -> str:
    found = re.search(pattern, example(TEMPLATE), re.DOTALL)
    if found is None:
        raise Failure(f"{TEMPLATE} no longer matches {pattern!r}")
    return found[1]


def run_restore_pod(release: Release, manifest: str) -> None:
    _, pod = objects_of(manifest)
    pod["spec"]["containers"][0]["image"] = "raftkv"
    result = Pod(release.host, pod["metadata"]["name"], pod["spec"]).run_to_end()
    if result.status != 0:
        raise Failure(f"the manual's pod has failed:\n{result.output}")


def recover_from_pod_1(release: Release) -> None:
    release.stop_all()
    release.host.run(f"rm -r {CLAIMS}/data-raftkv-[02]")
    manifest = code_of(TEMPLATE, {"data-raftkv-0": "data-raftkv-1"})
    run_restore_pod(release, manifest.replace(in_template(RESTORE_COMMAND), in_template(RECOVER_COMMAND)))
    release.install({})
    release.members[1].await_probes()
    additions = lines_with("member add", RESTORE.find().text)
    release.host.run(additions.replace("2 3", "1 3").replace("exec raftkv-0", "exec raftkv-1"))
    expect_voters(release, 3)


def restore(lab: Lab, release: Release, values: Object) -> None:
    host = release.host
    list_backups = "kubectl exec deployment/raftkv-backup -- raftkv verify /backups"
    host.run(f"{RAFTKV} put mark restored")
    revision = host.run(f"{RAFTKV} status --json | jq '[.. | .revision? | numbers] | max'")
    host.eventually(f"(($({list_backups} | grep -c 'intact.*revision {revision},') == 2))")
    host.eventually(f"(($(ls {CLAIMS}/raftkv-backup | wc -l) == 2))")
    # The service may delete a file while the block lists it.
    host.eventually(lab.read(BACKUPS))
    host.run("raftkv verify monday.backup", prints="intact")
    release.stop_all()

    host.run(f"rm -r {CLAIMS}/data-raftkv-*")
    newest = host.run(f"ls {CLAIMS}/raftkv-backup | grep 'backup$' | tail -n 1")
    run_restore_pod(release, code_of(TEMPLATE, {"FILE": newest}))
    release.install(values)
    release.members[0].await_probes()
    host.run(lines_with("member add", lab.read(RESTORE)))
    expect_voters(release, 3)
    host.expect(f"{RAFTKV} get mark", "restored")
