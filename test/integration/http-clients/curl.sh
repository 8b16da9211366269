#!/usr/bin/env bash
# The jobs of http-clients.process.test.ts with curl. Each job is a subshell with its own node.
set -euo pipefail
name=$1
IFS=, read -ra nodes <<<"$KVORUM_ENDPOINTS"
node=0
requests=0

move_on() {
  node=$(((node + 1) % ${#nodes[@]}))
  sleep 0.1
}

# Sets `response`. $1: path, $2: body of a POST.
call() {
  local post=()
  requests=$((requests + 1))
  if [ $# = 2 ]; then post=(--json "$2" -H "Idempotency-Key: $name-$BASHPID-$requests"); fi
  until response=$(curl -sS --max-time 4 -w '%{http_code}' "${post[@]}" "${nodes[node]}$1") && ((${response: -3} < 500)); do
    move_on
  done
  response=${response%???}
}

# Prints a number of `response`.
number() {
  if [[ $response =~ \"$1\":([0-9]+) ]]; then echo "${BASH_REMATCH[1]}"; else echo "no $1 in $response" >&2 && false; fi
}

# $1: path, $2: file for the data of the events.
stream() {
  local last_id='' line id event data
  while true; do
    id='' event='' data=''
    exec 3< <(exec curl -sSfN -H "Last-Event-ID: $last_id" "${nodes[node]}$1")
    while IFS= read -r -t 15 -u 3 line; do
      case $line in
        'id: '*) id=${line:4} ;;
        'event: '*) event=${line:7} ;;
        'data: '*) data=${line:6} ;;
        '')
          last_id=${id:-$last_id}
          if [[ $data && ! $event ]]; then printf '%s\n' "$data" >>"$2"; fi
          id='' event='' data=''
          ;;
      esac
    done
    kill $! 2>/dev/null || true # curl has ended, unless its node is frozen
    move_on
  done
}

# Sets `token`. $1: path, $2: further fields.
acquire() {
  response=ERR_LOCK_HELD
  while [[ $response =~ ERR_LOCK_HELD|ERR_LEASE_NOT_FOUND ]]; do call "$1" "{\"ttl\":\"15s\",\"wait\":\"2s\"${2-}}"; done
  token=$(number token)
}

renew() {
  call "/v1/locks/$1/renew" "{\"token\":$token}"
  number ttlMs >/dev/null
}

write() {
  call "/v1/counters/$name/add" '{"delta":1}'
  number value >>"$name.counts"
}

lock() {
  while true; do
    acquire /v1/locks/shared/acquire
    renew shared
    echo "enter $name $token" >>holders
    sleep 0.05
    echo "leave $name $token" >>holders
    call /v1/locks/shared/release "{\"token\":$token}"
  done
}

lead() {
  acquire "/v1/elections/$name.$1/campaign" ",\"value\":\"$name\""
  echo "$token" >>"$name.$1"
  while true; do
    renew "$name.$1"
    sleep 2
  done
}

follow() {
  call '/v1/kv?prefix=settings/&limit=1000'
  printf '%s\n' "${response%$'\n'}" >>"$name.changes"
  stream "/v1/watch?prefix=settings/&from=$(($(number revision) + 1))" "$name.changes"
}

write
lock &
lead incumbent &
lead standby &
stream "/v1/elections/$name.standby/observe" "$name.leaders" &
follow &
while sleep 0.3; do write; done &
wait -n # a job ends only if it fails
