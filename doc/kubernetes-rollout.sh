#!/usr/bin/env bash
# usage: kubernetes-rollout.sh [OPTIONS FOR KUBECTL, such as -n NAMESPACE]
#
# Replaces the outdated pods of kubernetes.yaml, one at a time. A pod goes only when all others have
# been ready for minReadySeconds. It is evicted, not deleted, so the disruption budget also guards
# against a failure or a node's drain in the same moment.
#
# Fails after PATIENCE seconds without progress. It is safe to interrupt, and to run again.
set -euo pipefail
name=${STATEFULSET:-flotilla}
patience=${PATIENCE:-900}
kubectl=(kubectl --request-timeout=30s "$@")

# Sets the lists `outdated` and `down`, and the StatefulSet's `namespace` and `min_ready`.
look() {
    local text generation observed first replicas wanted i pod revision ready deleted
    text=$("${kubectl[@]}" get statefulset "$name" -o "jsonpath={.metadata.namespace},\
{.metadata.generation},{.status.observedGeneration},{.spec.ordinals.start},{.spec.replicas},\
{.spec.minReadySeconds},{.status.updateRevision}")
    IFS=, read -r namespace generation observed first replicas min_ready wanted <<<"$text"
    outdated=() down=()
    if [ "$generation" != "$observed" ]; then
        down=("the StatefulSet's controller")
        return
    fi
    for ((i = first + replicas - 1; i >= first; i--)); do
        pod=$name-$i
        text=$("${kubectl[@]}" get pod "$pod" --ignore-not-found -o "jsonpath=\
{.metadata.labels.controller-revision-hash},{.status.conditions[?(@.type=='Ready')].status},\
{.metadata.deletionTimestamp}")
        IFS=, read -r revision ready deleted <<<"$text"
        [[ $ready == True && -z $deleted ]] || down+=("$pod")
        [[ -z $revision || -n $deleted || $revision == "$wanted" ]] || outdated+=("$pod")
    done
}

# Prints the pod that may go, if any. Replacing the only one that is down takes a bad image back.
choose() {
    if [ ${#down[@]} = 0 ]; then
        echo "${outdated[0]}"
    elif [[ ${#down[@]} == 1 && " ${outdated[*]-} " == *" ${down[0]} "* ]]; then
        echo "${down[0]}"
    fi
}

evict() {
    "${kubectl[@]}" create --raw "/api/v1/namespaces/$namespace/pods/$1/eviction" -f - >/dev/null \
        <<<"{\"apiVersion\": \"policy/v1\", \"kind\": \"Eviction\", \"metadata\": {\"name\": \"$1\"}}"
}

said='' since=0 deadline=$patience
while ((SECONDS <= deadline)); do
    look
    if [ $((${#outdated[@]} + ${#down[@]})) = 0 ]; then
        echo "all pods are up to date and ready"
        exit 0
    fi
    next=$(choose)
    step="waiting for ${down[*]-}"
    [ -z "$next" ] || step="$next is next, once the others have been ready for ${min_ready:-0} s"
    if [ "$step" != "$said" ]; then
        echo "$step"
        said=$step since=$SECONDS
    elif [ -n "$next" ] && ((SECONDS - since > min_ready)) && evict "$next"; then
        echo "evicted $next"
        deadline=$((SECONDS + patience))
    fi
    sleep 1
done
echo "no progress for $patience s ($said): see 'kubectl describe pods', then run this again" >&2
exit 1
