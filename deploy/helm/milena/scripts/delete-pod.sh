# shellcheck shell=sh disable=SC2154,SC1091
# The command of `milena cluster rolling-restart`. It gets a node's ID.
. /etc/milena/pods

# A restarted pod is unready for a while, and a Service that omits unready pods must not lose its last one.
if [ "$KEEP_ENDPOINT" = true ] && [ "$REPLICAS" -gt 1 ]; then
    survey
    while [ "$ready" = " $1" ]; do
        sleep 2
        survey
    done
    # shellcheck disable=SC2086
    milena cluster can-stop "$1" $CONNECTION $ACCEPTED >/dev/null || give_up "Node $1 can no longer stop safely."
fi
require_same_revision
touch /dev/shm/deleted
api DELETE "$pod_path-$1" >/dev/null
