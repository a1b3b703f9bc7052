"""Runs the manual's commands with the packages, on hosts with a real systemd, Docker and Podman.

| file | job |
|---|---|
| command.py | reads the arguments, runs the scenarios, and reports |
| machine.py | checks that this machine can carry the hosts |
| root.py, make-root.sh | build and cache the Debian root that all hosts share |
| lab.py | gives one scenario its hosts, and removes them afterwards |
| namespaces.py, lab.sh | make the namespaces around these hosts, with a network that has no route out |
| host.py, boot.sh | boot one host with systemd-nspawn, and run commands on it |
| packages.py | finds the packages under test |
| manual.py | reads the shell blocks of the manual |
| scenario.py | registers the scenarios, and checks that they cover the pages |
| engines.py | starts Docker or Podman on a host |
| debian_etcd.py | sets up a cluster of Debian's etcd |
| chart/ | runs the containers of the Helm chart under Docker |
| scenarios/ | the scenarios; scenario.py shows how to add one |
"""

from pathlib import Path

SCRIPTS = Path(__file__).resolve().parent
REPOSITORY = SCRIPTS.parents[3]
CACHE = REPOSITORY / "target" / "hosts"


class Failure(Exception):
    """A check has failed, or a step that it needs."""


class UnfitMachine(Exception):
    """This machine can't carry the hosts. That says nothing about the packages."""
