# shellcheck shell=sh disable=SC2154,SC1091,SC2086,SC2317
# Restarts the outdated pods, and then applies the topics. $CONNECTION and $ACCEPTED are lists of flags.
. /etc/milena/pods

# A change of the topics may be the remedy for a failed restart, as with full disks.
apply_topics() {
    status=$?
    [ -e /etc/milena-topics/apply ] || exit $status
    [ $status != 0 ] || exec /bin/sh -eu /etc/milena-topics/apply
    if [ "$(wanted_revision)" = "${REVISION:-}" ]; then
        echo "The restart has failed. Applying the topics and users nevertheless."
        PATIENCE=0 /bin/sh -eu /etc/milena-topics/apply || :
    fi
    exit $status
}

# Prints the obstacles to the stop of the outdated nodes whose code matches the pattern.
obstacles() {
    jq --raw-output --arg codes "^($1)\$" '.obstacles[] | select(.code | test($codes)) | "\(.message). \(.remedy)"' /dev/shm/obstacles
}

collect_obstacles() {
    for id in $outdated; do
        milena cluster can-stop "$id" --output json $CONNECTION $ACCEPTED || :
    done >/dev/shm/obstacles
}

has_full_disk() {
    milena cluster status --output json $CONNECTION | jq --exit-status 'any(.findings[]; .code == "disk_full")' >/dev/null
}

refuse_lasting_obstacles() {
    collect_obstacles
    found=$(obstacles 'partitions_too_small|quorum_too_small')
    [ -z "$found" ] || give_up "$found" "In the chart, that flag is rollingRestart.allowDowntime=true."
    if [ -n "$(obstacles partitions_at_risk)" ] && has_full_disk; then
        give_up "No pod can restart safely while disks are full. Lower the retention of a topic or grow the disks, and upgrade again."
    fi
    # A node may be about to reload its files or its keys.
    [ -n "$(obstacles cannot_rejoin)" ] || return 0
    sleep 20
    collect_obstacles
    found=$(obstacles cannot_rejoin)
    [ -z "$found" ] || give_up "$found" "In the chart, --allow-security-change is rollingRestart.allowSecurityChange=true."
}

# A pod that is up to date must be ready, or the Job could spread its fault.
await_updated_pods() {
    deadline=$(($(date +%s) + TIMEOUT))
    [ -z "$unready" ] || echo "Waiting for these pods to become ready:$(names "$unready")."
    while [ -n "$unready" ]; do
        refuse_stuck_pods
        [ "$(date +%s)" -lt "$deadline" ] ||
            give_up "These pods are up to date but not ready:$(names "$unready"). Read their logs and events, fix the cause, and upgrade again."
        sleep 2
        require_same_revision
        survey
    done
}

replace_stopped_pods() {
    while [ -n "$down" ]; do
        echo "Replacing the outdated pods that run no node:$(names "$down")."
        for id in $down; do api DELETE "$pod_path-$id" >/dev/null; done
        sleep 1
        survey
        await_updated_pods
    done
}

# Ends the restart with the given process ID as soon as waiting cannot help.
watch_restart() {
    trap 'touch /dev/shm/stuck; kill "$restart"' EXIT
    while sleep 5; do
        require_same_revision || continue
        survey
        refuse_stuck_pods
    done
}

trap apply_topics EXIT
REVISION=$(wanted_revision)
export REVISION
survey
replace_stopped_pods
if [ -z "$outdated" ]; then
    echo "All pods are up to date."
    [ -z "$unready" ] || echo "These pods are not ready:$(names "$unready"). Run \`milena cluster status\` for the reason."
    exit
fi
refuse_stuck_pods
refuse_lasting_obstacles
await_updated_pods
replace_stopped_pods
[ -n "$outdated" ] || exit 0

began=$(date +%s)
milena cluster rolling-restart $CONNECTION $ACCEPTED --nodes "$(echo $outdated | tr ' ' ,)" --timeout "$TIMEOUT" \
    --state /dev/shm/restart.json -- /bin/sh -eu /etc/milena/delete-pod '{id}' &
restart=$!
watch_restart &
watcher=$!
status=0
wait $restart || status=$?
kill -KILL $watcher 2>/dev/null || :
[ $status != 0 ] || exit 0
# Another attempt can help only if this one could not begin, as in a cluster that is still starting.
if [ -e /dev/shm/deleted ] || [ -e /dev/shm/stuck ] || [ $(($(date +%s) - began)) -ge "$TIMEOUT" ]; then exit 3; fi
exit 1
