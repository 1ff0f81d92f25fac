# shellcheck shell=sh disable=SC2034
# What the restart Job knows about the nodes' pods. The Job defines `api` before this text.
set_path=/apis/apps/v1/namespaces/$NAMESPACE/statefulsets/$NAME
pod_path=/api/v1/namespaces/$NAMESPACE/pods/$NAME

# Kubernetes does not retry the Job after the exit code 3.
give_up() {
    printf '%s\n' "$@" >&2
    exit 3
}

# Prints the revision that the pods should have. It is current only after Kubernetes has seen the upgrade.
wanted_revision() {
    while :; do
        nodes=$(api GET "$set_path") || return
        printf '%s' "$nodes" | jq --exit-status --raw-output 'select(.status.observedGeneration == .metadata.generation) | .status.updateRevision' && return
        sleep 1
    done
}

# Helm leaves this Job running when it times out, and two Jobs must not restart pods at once.
require_same_revision() {
    current=$(wanted_revision) || return
    [ "$current" = "$REVISION" ] || give_up "A later upgrade or rollback has replaced this one."
}

# Lists the IDs of the pods in $outdated, $down (outdated, and without a running node), $unready (up to date), $stuck (unready, and
# waiting does not help) and $ready (any revision).
survey() {
    outdated='' down='' unready='' stuck='' ready=''
    for id in $(seq 0 $((REPLICAS - 1))); do
        state=$(api GET "$pod_path-$id" 2>/dev/null | jq --raw-output '
            [.status.containerStatuses[]?, .status.initContainerStatuses[]?] as $containers
            | (if .metadata.labels["controller-revision-hash"] == env.REVISION then "current " else "outdated " end)
            + if .metadata.deletionTimestamp then "stopping"
              elif any(.status.conditions[]?; .type == "Ready" and .status == "True") then "ready"
              elif .metadata.labels["controller-revision-hash"] != env.REVISION then
                  if .status.phase == "Pending" or any($containers[]; .name == "milena" and .state.running == null) then "down" else "unready" end
              elif any($containers[]; (.state.waiting.reason | IN("ImagePullBackOff", "InvalidImageName", "CreateContainerConfigError"))
                  or (.restartCount >= 2 and .state.running == null and .state.terminated.exitCode != 0)) then "stuck"
              else "unready" end')
        case $state in *' ready') ready="$ready $id" ;; esac
        case $state in
            'current ready') ;;
            'current stuck') unready="$unready $id" stuck="$stuck $id" ;;
            'outdated down') down="$down $id" ;;
            'outdated ready' | 'outdated unready') outdated="$outdated $id" ;;
            # A missing or stopping pod is being replaced.
            *) unready="$unready $id" ;;
        esac
    done
}

# names IDS
names() { echo "$1" | sed "s/ / $NAME-/g"; }

refuse_stuck_pods() {
    [ -z "$stuck" ] || give_up "These pods cannot start:$(names "$stuck"). Read their logs and events, then upgrade again or roll back."
}
