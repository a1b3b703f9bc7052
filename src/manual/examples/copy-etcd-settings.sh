#!/bin/sh
# Writes the variables and flags of the running unit etcd to /etc/raftkv/etcd.env, for the unit raftkv-etcd. Run it as root.
set -eu
cd "/proc/$(systemctl show --value --property MainPID etcd)"
variables=$(tr '\0' '\n' <environ | grep -E '^(ETCD|RAFTKV|RUST)_' | grep -v ^ETCD_WAL_DIR=)
flags=$(tr '\0' '\n' <cmdline | tail -n +2 | paste -s -d ' ')
mkdir -p /etc/raftkv
umask 077; set -C                      # never overwrites the file
printf '%s\n' "$variables" "DAEMON_ARGS=$flags" |
    sed -E 's#([=, ])/var/lib/etcd([/, ]|$)#\1/var/lib/raftkv/etcd\2#g' >/etc/raftkv/etcd.env
