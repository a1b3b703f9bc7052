#!/bin/sh
# Gives the settings and the data of the stopped unit raftkv-etcd back to the unit etcd. Run it as root.
# It is one step of a rollback: see raftkv manual etcd-operations#rollback-after-a-move.
set -eu
ls /etc/raftkv/etcd.env /var/lib/raftkv/etcd
sed 's#/var/lib/raftkv/etcd#/var/lib/etcd#g' /etc/raftkv/etcd.env >/etc/default/etcd
mv -T /var/lib/raftkv/etcd /var/lib/etcd
find /etc /var/lib/etcd ! -path '/etc/raftkv/*' -user raftkv -exec chown -h etcd {} +
find /etc /var/lib/etcd ! -path '/etc/raftkv/*' -group raftkv -exec chgrp -h etcd {} +
rm /etc/raftkv/etcd.env
systemctl unmask etcd
systemctl enable etcd
