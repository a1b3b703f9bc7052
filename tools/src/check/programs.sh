# shellcheck shell=bash
# Fetches the programs that tests need. It uses the functions of tools/src/debian.sh.

has() { type "$@" >/dev/null 2>&1; }

# needs PROGRAM...
# Whether fetch_programs must fetch these programs, which come together. The first program stands for all of them in `chosen`.
needs() { [[ -z $chosen || " $chosen " == *" $1 "* ]] && ! has "$@"; }

# fetch_programs FOLDER [PROGRAM...]
# Fetches the named programs, or without a name the programs of all tests.
# The servers are unpacked into FOLDER. A missing program is no error here, because its tests report that they were skipped.
fetch_programs() {
  local chosen=${*:2} utilities=()
  needs strace && utilities+=(strace)
  needs nc && utilities+=(netcat-openbsd)
  needs ip && utilities+=(iproute2)
  needs curl && utilities+=(curl)
  needs openssl && utilities+=(openssl)
  needs groff && utilities+=(groff-base)
  needs gunicorn && utilities+=(gunicorn)
  needs setfacl && utilities+=(acl)
  needs umoci && utilities+=(umoci)
  # Chromium depends on a session bus. Without dbus-x11, apt would choose a bus that brings systemd and a service.
  needs chromedriver && utilities+=(chromium-driver dbus-x11)
  if ((${#utilities[@]})) && ! install_packages "${utilities[@]}"; then
    echo "the tests that need these packages can't run"
  fi

  local servers=()
  # The program redis-server is a link into redis-tools.
  needs redis-server redis-cli && servers+=(redis-server redis-tools)
  needs etcd && servers+=(etcd-server)
  needs etcdctl && servers+=(etcd-client)
  needs haproxy && servers+=(haproxy)
  needs nginx && servers+=(nginx)
  # Its installation would bring cron, and turn on the rotation of this machine's logs.
  needs logrotate && servers+=(logrotate)
  needs promtool && servers+=(prometheus)
  if ((${#servers[@]})) && ! unpack_packages "$1" "${servers[@]}"; then
    echo "the tests that need these packages are skipped"
  fi
}
