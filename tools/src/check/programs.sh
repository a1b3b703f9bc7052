# shellcheck shell=bash
# Fetches the programs that tests need. It uses the functions of tools/src/debian.sh.

has() { type "$@" >/dev/null 2>&1; }

# fetch_programs FOLDER
# The servers are unpacked into FOLDER. A missing program is no error here, because its tests report that they were skipped.
fetch_programs() {
  local utilities=()
  has strace || utilities+=(strace)
  has nc || utilities+=(netcat-openbsd)
  has ip || utilities+=(iproute2)
  has curl || utilities+=(curl)
  has openssl || utilities+=(openssl)
  has groff || utilities+=(groff-base)
  has gunicorn || utilities+=(gunicorn)
  has setfacl || utilities+=(acl)
  has umoci || utilities+=(umoci)
  # Chromium depends on a session bus. Without dbus-x11, apt would choose a bus that brings systemd and a service.
  has chromedriver || utilities+=(chromium-driver dbus-x11)
  if ((${#utilities[@]})) && ! install_packages "${utilities[@]}"; then
    echo "the tests that need these packages can't run"
  fi

  local servers=()
  # The program redis-server is a link into redis-tools.
  has redis-server redis-cli || servers+=(redis-server redis-tools)
  has etcd || servers+=(etcd-server)
  has etcdctl || servers+=(etcd-client)
  has haproxy || servers+=(haproxy)
  has nginx || servers+=(nginx)
  # Its installation would bring cron, and turn on the rotation of this machine's logs.
  has logrotate || servers+=(logrotate)
  has promtool || servers+=(prometheus)
  if ((${#servers[@]})) && ! unpack_packages "$1" "${servers[@]}"; then
    echo "the tests that need these packages are skipped"
  fi
}
