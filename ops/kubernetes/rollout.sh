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

# The budget knows only pods, and lets one that is not ready go. But such a pod may still vote, and
# a member whose pod was scaled away still counts for the majority. So this asks the cluster.
# $1: the pod to evict, $2: the names of all ready pods, at least one.
check_voters() {
  members=$(kubectl exec "${2%% *}" -- kvorum member list --output text) || return
  echo "$members" | awk -v name="$name" -v pod="$1" -v ready=" $2" '
    NR == 1 { for (i = 1; i <= NF; i++) column[$i] = i }
    $column["ROLE"] != "voter" { next }
    { voters++; health = $column["HEALTH"]; is_ready = index(ready, " " $1 " ") }
    $1 == pod { votes = 1; if (!is_ready) { is_gone = health == "unreachable"; next } }
    health != "alive" { obstacle = "the voter " $1 " is " health; next }
    # A member counts as alive while its pod ends, and for some seconds after that.
    !is_ready && $1 ~ "^" name "-[0-9]+$" { obstacle = "the voter " $1 " has no ready pod" }
    END {
      if (is_gone) exit
      if (voters == 0) obstacle = "kvorum member list shows no voter"
      else if (votes && voters < 3) obstacle = "the cluster has no majority without " pod
      if (obstacle != "") { print obstacle; exit 1 }
    }'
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
    'jsonpath={.metadata.generation} {.status.observedGeneration} {.spec.replicas} {.status.updateRevision} {.status.availableReplicas}') || return
  pods=$(kubectl get pods --selector "app=$name" --no-headers --output \
    'custom-columns=A:.metadata.name,B:.metadata.uid,C:.metadata.labels.controller-revision-hash,D:.status.conditions[?(@.type=="Ready")].status,E:.metadata.deletionTimestamp') || return
  read -r generation observed replicas revision available <<END
$state
END
  obstacle='Kubernetes has not seen the change yet'
  [ "$generation" = "$observed" ] || return

  ready_pods=$(echo "$pods" | awk '$4 == "True" && $5 == "<none>" { printf "%s ", $1 }')
  ready=$(echo "$ready_pods" | wc -w)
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
  [ "$is_ready" = 0 ] || [ "$ready" -eq "$replicas" ] || return
  obstacle='a pod has not been ready for minReadySeconds yet'
  [ "$is_ready" = 0 ] || [ "${available:-0}" -ge "$replicas" ] || return
  # Without a ready pod there is no majority to lose.
  [ "$ready" -eq 0 ] || obstacle=$(check_voters "$pod" "$ready_pods" 2>&1) || return
  obstacle=$(evict "$pod" "$uid" 2>&1) || return
  echo "restarting $pod"
  deadline=$(($(date +%s) + patience))
  return 1
}

deadline=$(($(date +%s) + patience))
until step; do
  if [ "$(date +%s)" -gt "$deadline" ]; then
    echo "gave up after $patience s: $obstacle. Fix that, and run this script again" >&2
    exit 1
  fi
  sleep 1
done
echo "all pods of $name are current and ready"
