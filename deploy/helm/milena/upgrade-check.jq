# Prints why the upgrade to $wanted would take the running cluster down. The input is the list of StatefulSets, and that of ConfigMaps.
.[0].items as $sets
| ($sets | map(select(.metadata.name == $wanted.name)) | first) as $live
| (.[1].items | first) as $config
| def option($name): ($config.data["server.properties"] // "") | split("\n") | map(select(startswith($name + "=")) | ltrimstr($name + "=")) | last // "";
  ([($config.metadata.annotations["milena/replicas"] // "0" | tonumber), $live.spec.replicas // 0] | max) as $replicas
| ([$live.spec.template.spec.containers[]?.env[]? | select(.name == "CLUSTER_ID") | .value] | last // $config.metadata.annotations["milena/cluster-id"]) as $id
| option("controller.quorum.voters") as $voters
| $live.metadata.annotations["milena/storage-size"] as $size
| ($sets[] | select($live == null) | .metadata
    | select((.annotations["milena/release"] // .annotations["meta.helm.sh/release-name"]) == $wanted.release)
    | select((.annotations["milena/chart"] // $wanted.chart) == $wanted.chart)
    | "this upgrade would replace the cluster \(.name) by an empty one named \($wanted.name); keep fullnameOverride as it was"),
  (select($id != null and $id != $wanted.clusterId) | "the cluster ID cannot change; set clusterId=\($id)"),
  (select($config.metadata.annotations["milena/security"] != null and ($wanted.secured | not))
    | "this upgrade would turn security off; set security.enabled=true"),
  (select($config == null and $wanted.openListener != "") | $wanted.openListener),
  (select($voters != "" and $voters != $wanted.voters)
    | "the voters cannot change from \($voters); set controllers=\($voters | split(",") | length) and keep clusterDomain"),
  (((option("log.dirs") | gsub("\\s"; "") | split(",")) - $wanted.directories - [""])[] | "log.dirs must keep \(.), which holds the nodes' data"),
  (([range($wanted.replicas; $replicas)] - $wanted.decommissioned)[]
    | "this upgrade would remove broker \(.). Set replicas=\($replicas), or run `milena cluster decommission \(.)` and add the ID to `decommissioned`"),
  (select($size != null and $size != $wanted.size)
    | "Kubernetes cannot change a StatefulSet's volume size from \($size). Resize each PersistentVolumeClaim, run `kubectl delete statefulset \($wanted.name) --cascade=orphan`, and upgrade again")
