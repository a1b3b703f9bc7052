#!/bin/sh
# Gives a data directory back to etcd after an interrupted takeover. Run it in that directory, while all members are stopped.
# If the takeover ran with --wal-dir, pass that directory as the argument.
# Don't run it if any member has a file named identity: see raftkv manual swap#undo-an-unfinished-takeover.
set -eu
wal_dir=${1:-member/wal}

if [ -d member/takeover.unfinished ]; then
  for name in snap wal; do
    if [ -d "member/before-raftkv/$name" ]; then rm -rf "member/$name"; mv "member/before-raftkv/$name" member; fi
  done
  fence=ffffffffffffffff-0000000000000000.wal
  rm -rf "member/wal/$fence" "${wal_dir:?}/$fence" member/before-raftkv member/takeover.unfinished proxy
fi
rm -rf raftkv-trial.new member/raftkv-trial.new "$wal_dir/raftkv-trial.new"
