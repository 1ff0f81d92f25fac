# shellcheck shell=sh disable=SC2086
# The readiness probe of a node that also serves HTTP. HTTP clients do not try another pod, so the bootstrap Service must omit the pods
# that start or stop, and therefore all unready pods.
#
# A pod is ready once /ready has passed $THRESHOLD times. While the Service has no endpoint, the first pod that serves is ready too, until
# another pod has passed that often. The disruption budget never allows an eviction for a single ready pod of three or more.
state=/dev/shm/readiness
passes=0 failures=0 standing_in=0
[ ! -e $state ] || read -r passes failures standing_in <$state

responds() { curl --silent --fail --insecure --noproxy '*' --max-time 2 --output /dev/null "$SCHEME://$1:9404$2"; }

# any_of COUNT PATH: whether another of the first COUNT pods responds. They are asked at once, because a lost host takes the whole timeout.
any_of() {
    for id in $(seq 0 $(($1 - 1))); do
        if [ "$id" != "$MILENA_NODE_ID" ]; then { responds "$NAME-$id.${POD_HOST#*.}" "$2" && echo yes; } & fi
    done | grep -q yes
}

# kube-proxy refuses connections to a Service without endpoints, and curl then exits with 7.
is_service_empty() {
    curl --silent --noproxy '*' --max-time 1 "telnet://$SERVICE:9092" </dev/null
    [ $? = 7 ]
}

if responds localhost /ready; then
    passes=$((passes + 1)) failures=0
else
    failures=$((failures + 1))
    # Every node fails briefly during a controller election.
    if [ $passes -lt "$THRESHOLD" ] || [ $failures -ge 3 ]; then passes=0; fi
fi

if [ $passes -ge "$THRESHOLD" ] || ! responds localhost /health; then
    standing_in=0
elif [ $standing_in -gt 0 ]; then
    if any_of "$PEERS" /ready; then standing_in=$((standing_in - 1)); else standing_in=$((THRESHOLD + 1)); fi
elif is_service_empty && ! any_of "$MILENA_NODE_ID" /health; then
    standing_in=$((THRESHOLD + 1))
fi
echo $passes $failures $standing_in >$state
[ $passes -ge "$THRESHOLD" ] || [ $standing_in -gt 0 ]
