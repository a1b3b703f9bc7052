"""coordination.md: the unit that keeps a host's configuration current."""

from ..lab import Lab
from ..manual import Block, file_in
from ..scenario import scenario
from .service import CONFIG, append_to

DEPLOY = Block("coordination", "Configuration", "raftkv import")

PREPARE_APPLICATION = """
useradd --create-home --home-dir /srv/app app
printf '%s\\n' '#!/bin/sh' 'grep good live/app.conf && cp live/app.conf loaded' >/srv/app/reload
chmod +x /srv/app/reload
mkdir config
"""


@scenario(DEPLOY)
def configuration(lab: Lab) -> None:
    """the unit for a host's configuration outlasts a bad deployment, and loads its correction"""
    (host,) = lab.boot("one")
    host.run("apt install ./raftkv_*.deb")
    host.run(append_to(CONFIG, "id = 1", 'listen = "0.0.0.0:5001"'))
    host.run("systemctl start raftkv")
    host.eventually("raftkv status --wait")
    host.run(PREPARE_APPLICATION)
    host.run(append_to("/etc/systemd/system/app-config.service", file_in("coordination", "ini", "raftkv watch")))

    host.run(f"echo typo >config/app.conf; {lab.read(DEPLOY)}")
    host.run("systemctl enable --now app-config")
    # By default, systemd gives up after five starts.
    host.eventually("(($(systemctl show --value --property NRestarts app-config) > 5))")
    host.run(f"echo good >config/app.conf; {lab.read(DEPLOY)}")
    host.eventually("cat /srv/app/loaded", prints="good")
    host.expect("stat --format '%U %a' /srv/app/live/app.conf", "app 600")
