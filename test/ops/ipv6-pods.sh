#!/bin/bash
# Runs three members on a network that has only IPv6, and prints the responses of each member.
#
#   unshare --map-root-user --net --mount --pid --fork --kill-child bash ipv6-pods.sh NODE KVORUM
#
# The current folder has the files kvorum-N.env with the variables of each pod. As in Kubernetes,
# each pod has its own network namespace, whose only IPv4 address is 127.0.0.1.
set -euo pipefail
[ $$ = 1 ] || { echo 'ipv6-pods.sh needs namespaces of its own: see its head' >&2; exit 2; }
node=$1 kvorum=("$@")

# Each pod has its own name, and those of both Services.
for i in 0 1 2; do
  echo "fd00::1$i" {kvorum-$i.kvorum,kvorum,kvorum-client}{,.shop.svc}
done >hosts
echo 'hosts: files' >nsswitch.conf
for file in hosts nsswitch.conf; do mount --bind $file /etc/$file; done
export RESOLV_MULTI=on # returns all addresses of a name
mount -t tmpfs tmpfs /run
ip link set lo up
ip link add pods up type bridge
ip address add fd00::1/64 dev pods nodad

in_pod() (
  mapfile -t variables <"kvorum-$1.env"
  exec nsenter --net="/run/netns/pod$1" env "${variables[@]}" "${@:2}"
)

for i in 0 1 2; do
  ip netns add pod$i
  ip link add pod$i up master pods type veth peer name eth0 netns pod$i
  in_pod $i sh -ec "ip link set lo up; ip link set eth0 up; ip address add fd00::1$i/64 dev eth0 nodad"
  in_pod $i "${kvorum[@]}" start >&2 &
done

# The kubelet probes the address of a pod, and does not verify its certificate.
NODE_TLS_REJECT_UNAUTHORIZED=0 "$node" --no-warnings --input-type=module --eval '
  import { setTimeout as sleep } from "node:timers/promises";
  const isReady = (i) => fetch(`https://[fd00::1${i}]:7143/readyz`).then(({ ok }) => ok, () => false);
  for (const i of [0, 1, 2]) while (!(await isReady(i))) await sleep(100);'

export KVORUM_HTTP_TOKEN_FILE=http-token KVORUM_CA_FILE=ca.crt
"${kvorum[@]}" put order paid --endpoints https://kvorum-client.shop.svc:7143 >&2
for i in 0 1 2; do
  echo "kvorum-$i has $("${kvorum[@]}" get order --endpoints https://kvorum-$i.kvorum.shop.svc:7143)"
done
# A command of `kubectl exec` calls 127.0.0.1, which a listener on [::] must serve too.
in_pod 0 "${kvorum[@]}" status
