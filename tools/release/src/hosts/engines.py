"""Starts Docker or Podman on a host, and unpacks the archive with the templates there."""

from .host import Host

# A host can't raise its hard limits above those of the machine. So the copy of compose.yaml asks for no more.
UNPACK = """
tar --extract --strip-components=1 --file raftkv-*.tar.gz
if (($(ulimit -Hn) < 65536)); then
  sed -i "s/nofile: 65536/nofile: $(ulimit -Hn)/" compose.yaml
fi
"""

# Podman's default limits may also exceed those of the machine. The hosts have no controller for a limit on processes.
# The notice about the provider of Compose would mix with the commands' output.
CONFIGURE_PODMAN = """
cat >/etc/containers/containers.conf <<END
[containers]
default_ulimits = ["nofile=$(ulimit -Hn):$(ulimit -Hn)", "nproc=$(ulimit -Hu):$(ulimit -Hu)"]
pids_limit = 0

[engine]
compose_warning_logs = false
END
"""


def start_docker(host: Host) -> None:
    host.run(UNPACK)
    host.run("systemctl enable --now docker")


def load_image(host: Host) -> None:
    """Gives Docker the packaged image, under the name raftkv."""
    host.run('skopeo copy --quiet "oci-archive:$(echo raftkv-*.oci.tar)" docker-daemon:raftkv:latest')


def prepare_podman(host: Host) -> None:
    host.run(UNPACK)
    host.run(CONFIGURE_PODMAN)
