# shellcheck shell=bash
# Stand-ins for the commands of the manual's page `production` that would change this machine or reach another one.
# ROOT stands for the root directory of the current machine. The folders of the other machines are beside it.

# scp -rp PATH... HOST:
scp() {
  local host=${!#}
  cp "${@:1:$#-1}" "$ROOT/../${host%:}/root/"
}

# chown -R USER PATH...
# The services' users don't exist here, so this only checks the paths.
chown() {
  ls -d "${@:3}" >/dev/null
}

# A busy machine can delay a write beyond the default timeout.
raftkv() {
  case $1 in
    user | quota | auth | put) command raftkv "$@" --timeout-ms 60000 ;;
    *) command raftkv "$@" ;;
  esac
}

systemctl() {
  case $* in
    "enable --now "*)
      run_unit "$ROOT/etc/systemd/system/$3.service" >"$ROOT/../logs/$3-${ROOT##*/}" 2>&1 &
      ;;
    "restart prometheus")
      prometheus --config.file "$ROOT/etc/prometheus/prometheus.yml" --storage.tsdb.path "$ROOT/var/lib/prometheus" \
        --web.listen-address "$PROMETHEUS" >"$ROOT/../logs/prometheus" 2>&1 &
      ;;
    *)
      echo "no stand-in for systemctl $*" >&2
      return 1
      ;;
  esac
}

# Like systemd, this passes on neither the caller's variables nor its directory.
run_unit() {
  local variables command
  mapfile -t variables < <(sed -n 's/^Environment=//p' "$1")
  read -ra command < <(sed -n 's/^ExecStart=//p' "$1")
  cd "$ROOT" || return
  exec env -i "${variables[@]}" "${command[@]}"
}
