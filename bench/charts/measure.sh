#!/usr/bin/env bash
# Measures all figures of docs/reference/benchmarks.md, in about 50 minutes. It needs root, an idle
# machine, a checkout without changes, and the programs of `.ci/setup nightly`.
#
#   bench/charts/measure.sh FOLDER                writes FOLDER/NAME.json for each case
#   bench/charts/measure.sh FOLDER put failover   only these cases
#
# FOLDER must be outside the checkout, because each output names the commit and whether it is changed.
set -euo pipefail
mkdir -p "${1:?usage: measure.sh FOLDER [NAME...]}"
folder=$(realpath "$1")
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

while read -r name arguments; do
  [[ $# = 1 || " ${*:2} " = *" $name "* ]] || continue
  echo "== $name" >&2
  # shellcheck disable=SC2086 # The arguments are several words.
  npm run -s bench -- $arguments -o json </dev/null >"$folder/$name.json"
done <<'END'
put         put --seconds 5 --vs etcd
get         get --seconds 5 --vs etcd
lone-put    put --clients 1 --seconds 4 --vs etcd
light       light --seconds 10 --warmup 5 --vs etcd
failover    failover --rounds 8 --vs etcd
hosts       hosts --case leader-vanishes,leader-slow-disk --system kvorum --vs etcd
follower    hosts --case follower-near,follower-far --system kvorum --vs etcd
shapes      shapes --vs etcd
with-lock   with-lock --seconds 2 --warmup 2 --vs etcd,redlock
orders      orders --vs etcd,postgres
flows       flows --via stream --db new --seconds 5 --vs dbos
rest        rest --seconds 3 --vs etcd
scale       scale --vs etcd
END
