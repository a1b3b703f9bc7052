#!/bin/sh
# Backs up a temporary cluster, destroys it, and restores it on three nodes. The last line of output must be "hello world".
set -eu
folder=$(mktemp -d)
cd "$folder"
nodes=
trap 'kill $nodes || true; wait; rm -r "$folder"' EXIT
first=127.0.0.1:15001

raftkv node --id 1 --listen $first --cluster drill-$$ --data-dir old --log-level error &
nodes=$!
raftkv status --server $first --wait --timeout-ms 30000 --json | grep -q drill-$$
raftkv put --server $first greeting "hello world"

raftkv backup --server $first greeting.backup
raftkv verify greeting.backup

kill "$nodes"
wait
rm -r "$folder/old"

raftkv restore greeting.backup --data-dir new --address $first
raftkv node --id 1 --listen $first --cluster drill-$$ --data-dir new --log-level error &
nodes=$!
raftkv status --server $first --wait --timeout-ms 30000 --json | grep -q drill-$$
raftkv get --server $first greeting

raftkv node --id 2 --listen 127.0.0.1:15002 --join $first --cluster drill-$$ --data-dir new2 --log-level error &
nodes="$! $nodes"
raftkv node --id 3 --listen 127.0.0.1:15003 --join $first --cluster drill-$$ --data-dir new3 --log-level error &
nodes="$! $nodes"
raftkv member add --server $first --timeout-ms 60000 2=127.0.0.1:15002
raftkv member add --server $first --timeout-ms 60000 3=127.0.0.1:15003
raftkv get --server 127.0.0.1:15003 --read any greeting
