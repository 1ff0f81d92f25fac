"""The cluster and workload that scenarios start from."""
from rig.cluster.network import Loopback
from rig.cluster.nodes import Cluster
from rig.cluster.support import Context
from rig.cluster.workload import Workload

# Failure detection is about three times as fast as by default, to keep the rounds short. Durability is the default.
OPTIONS = {
    "broker.session.timeout.ms": "3000",
    "broker.heartbeat.interval.ms": "500",
    "replica.lag.time.max.ms": "4000",
    "min.insync.replicas": "2",
    "offsets.topic.num.partitions": "6",
    "group.initial.rebalance.delay.ms": "0",
    "group.consumer.min.heartbeat.interval.ms": "500",
    "group.consumer.heartbeat.interval.ms": "500",
    "group.consumer.min.session.timeout.ms": "6000",
    "group.consumer.session.timeout.ms": "6000",
    "milena.journal.bytes": "8388608",
}


def new_cluster(context: Context, network: Loopback | None = None) -> Cluster:
    options = OPTIONS | dict(option.split("=", 1) for option in context.arguments.set)
    return context.enter_context(Cluster(context.program, context.directory, network or Loopback(), options))


def start_workload(context: Context, cluster: Cluster, replicas: int = 3) -> Workload:
    workload = context.enter_context(Workload(cluster))
    workload.start(replicas)
    return workload


def running_cluster(context: Context, network: Loopback | None = None) -> tuple[Cluster, Workload]:
    """Three nodes that are both brokers and voters, under load."""
    cluster = new_cluster(context, network)
    cluster.create_voters()
    cluster.format_and_start()
    return cluster, start_workload(context, cluster)
