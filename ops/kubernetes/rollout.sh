#!/bin/sh
# Restarts the pods of a StatefulSet that are older than its manifest, one at a time.
#
#   kubectl apply --filename kvorum.yaml && sh rollout.sh
#   sh rollout.sh kvorum-cell2 600     # another StatefulSet, and 600 s for each pod (default: 300)
#
# A rolling update of Kubernetes stops kvorum-2 even while kvorum-0 is down, which leaves one of
# three voters. So the manifest has `OnDelete`, and this script evicts the pods: the disruption
# budget refuses that for a ready pod while another pod is not ready.
#
# The script uses the namespace of the current context. It can be interrupted and run again.
set -eu

name=${1-kvorum}
patience=${2-300}
case $patience in
  '' | *[!0-9]*)
    echo "usage: sh rollout.sh [STATEFULSET [SECONDS]]" >&2
    exit 2
    ;;
esac

# Without its budget, all pods could be evicted at once.
namespace=$(kubectl get poddisruptionbudget "$name" --output 'jsonpath={.metadata.namespace}')

# The budget knows only pods. A member whose pod was scaled away still counts for the majority.
# $1: a ready pod.
check_voters() {
  members=$(kubectl exec "$1" -- kvorum member list) || return
  echo "$members" | awk '
    NR == 1 { for (i = 1; i <= NF; i++) column[$i] = i }
    $column["ROLE"] == "voter" && $column["HEALTH"] != "alive" { print "the voter " $1 " is " $column["HEALTH"]; down = 1 }
    END { exit down }'
}

# $1: pod, $2: its uid, so that its successor of the same name stays.
evict() {
  kubectl create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" --filename - >/dev/null <<END
{ "apiVersion": "policy/v1", "kind": "Eviction", "metadata": { "name": "$1" },
  "deleteOptions": { "preconditions": { "uid": "$2" } } }
END
}

# Evicts at most one pod. Returns 0 if all pods are current and ready; otherwise sets `obstacle`.
step() {
  obstacle='the API server does not answer'
  state=$(kubectl get statefulset "$name" --output \
    'jsonpath={.metadata.generation} {.status.observedGeneration} {.spec.replicas} {.status.updateRevision}') || return
  pods=$(kubectl get pods --selector "app=$name" --no-headers --output \
    'custom-columns=A:.metadata.name,B:.metadata.uid,C:.metadata.labels.controller-revision-hash,D:.status.conditions[?(@.type=="Ready")].status,E:.metadata.deletionTimestamp') || return
  read -r generation observed replicas revision <<END
$state
END
  obstacle='Kubernetes has not seen the change yet'
  [ "$generation" = "$observed" ] || return

  ready=$(echo "$pods" | awk '$4 == "True" && $5 == "<none>"' | wc -l)
  # A pod that is not ready comes first: the change may be its cure.
  read -r is_ready pod uid <<END
$(echo "$pods" | awk -v revision="$revision" '$3 != revision && $5 == "<none>" { print ($4 == "True"), $1, $2 }' |
  sort -k 1,1 -k 2,2r)
END
  obstacle="$((ready)) of $replicas pods are ready"
  if [ -z "$pod" ]; then
    [ "$ready" -eq "$replicas" ]
    return
  fi
  if [ "$is_ready" = 1 ]; then
    [ "$ready" -eq "$replicas" ] || return
    obstacle=$(check_voters "$pod" 2>&1) || return
  fi
  obstacle=$(evict "$pod" "$uid" 2>&1) || return
  echo "restarting $pod"
  deadline=$(($(date +%s) + patience))
  return 1
}

deadline=$(($(date +%s) + patience))
until step; do
  if [ "$(date +%s)" -gt "$deadline" ]; then
    echo "gave up after $patience s: $obstacle. Mend that, and run this script again" >&2
    exit 1
  fi
  sleep 1
done
echo "all pods of $name are current and ready"
