#!/bin/sh
# Moves a migrated member from the unit etcd to the unit raftkv-etcd. Run it as root, after copy-etcd-settings.sh.
# etcdctl must have this member as its only endpoint. See raftkv manual etcd-operations#move-to-raftkvs-own-service.
#
# First check for these special cases. Most members have none.
#
# - A value contains a backslash, or a flag's value contains a space.
#   Quote the value in /etc/raftkv/etcd.env. The file has the syntax of systemd's EnvironmentFile.
# - Your drop-ins have further settings, such as resource limits.
#   Add them to the new unit with `systemctl edit raftkv-etcd`.
# - You have your own unit file /etc/systemd/system/etcd.service.
#   Move its settings into a drop-in, and delete the file, because it keeps `systemctl mask` from working.
# - The member uses --config-file.
#   In that file, replace /var/lib/etcd with /var/lib/raftkv/etcd.
# - The member has the flag --wal-dir, or that key in its file.
#   Remove the setting. raftkv keeps its log in the data directory.
# - A volume is mounted at or below /var/lib/etcd.
#   Delete the line below that calls findmnt. Unmount the volume before the mv, and mount it at its new path afterwards.
#   Change /etc/fstab too.
# - /var/lib/raftkv is on another file system.
#   The mv then copies all data. Don't interrupt it.
# - The data or a log file lie outside of /var/lib/etcd, perhaps behind a symbolic link.
#   Add their directory to both find commands. Also add it to ReadWritePaths=, with `systemctl edit raftkv-etcd`.
# - Certificates lie outside of /etc and /var/lib/etcd.
#   Add their directory to both find commands. Move them if they are in /home or /root, which the new unit can't read.
# - The user etcd reads a private key through a group, such as ssl-cert.
#   Add the user raftkv to that group.
# - Other units or jobs refer to the unit or the user etcd. An example is a job that renews certificates.
#   Change them to the unit raftkv-etcd and the user raftkv.
#
# The script prints each command, and stops at the first error. The next step depends on where it has failed:
#
# - Before `systemctl disable`, nothing has changed. Correct the cause, and run the script again.
# - From `systemctl disable` up to and including the mv, return to the old unit:
#   run `systemctl unmask etcd` and `systemctl enable --now etcd`.
# - After the mv, correct the cause, and run the remaining lines by hand, up to and including `systemctl enable`.
#   Then check that the keys and the members are there.
set -eux
systemctl cat raftkv-etcd >/dev/null   # the unit must be installed
id raftkv
ls /etc/raftkv/etcd.env
test ! -f /etc/systemd/system/etcd.service                 # such a file can't be masked, so make it a drop-in first
if findmnt -rn -o TARGET | grep -E '^/var/lib/etcd(/|$)'; then exit 1; fi
etcdctl endpoint health --cluster
cluster=$(etcdctl endpoint status -w fields | grep ClusterID)

systemctl disable --now etcd
systemctl mask etcd                    # no boot and no upgrade of etcd-server starts it again
install -d -o raftkv -g raftkv -m 700 /var/lib/raftkv
mv -T /var/lib/etcd /var/lib/raftkv/etcd
find /etc /var/lib/raftkv/etcd -user etcd -exec chown -h raftkv {} +       # the data and the certificates
find /etc /var/lib/raftkv/etcd -group etcd -exec chgrp -h raftkv {} +
rm -f /etc/systemd/system/etcd.service.d/raftkv.conf
if [ -L /usr/bin/etcd ]; then rm /usr/bin/etcd; dpkg-divert --rename --remove /usr/bin/etcd; fi
systemctl enable --now raftkv-etcd
# With a wrong data directory, the member can form a new, empty cluster.
etcdctl endpoint status -w fields | grep -Fx "$cluster" || { systemctl disable --now raftkv-etcd; exit 1; }
etcdctl endpoint health --cluster
