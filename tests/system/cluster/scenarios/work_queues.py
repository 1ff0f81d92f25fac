"""Work queues on three nodes, with workers that have default options.

A topic and its share group have the same name. A job is `NAME SECONDS`, and every worker prints `start NAME` and `done NAME`.
"""
import signal
import subprocess
import sys
import threading
import time
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

from clients import SOURCES
from clients.share_workers import Tools
from confluent_kafka import Producer
from rig.cluster import launch
from rig.cluster.fixture import new_cluster
from rig.cluster.prometheus import expose_metrics, scrape
from rig.cluster.support import TIMEOUT_SECONDS, Context, Failure, check, wait_for
from rig.cluster.workload import Clients

WORK_QUEUE: dict[str, object] = {"share.work.queue.enable": "true"}
PYTHON: list[str | Path] = [sys.executable, "-B", SOURCES / "job_worker.py"]
Command = list[str | Path]
# The function that the manual's worker calls.
SEND_MAIL = """
import sys, time
def send_mail(job):
    name, seconds = job.decode().split()
    float(seconds)
    print("start", name, flush=True)
    time.sleep(float(seconds))
    print("done", name, flush=True)
"""


@dataclass(frozen=True)
class Event:
    kind: str
    job: str
    worker: subprocess.Popen[str]
    at: float


class Site:
    def __init__(self, context: Context, options: dict[str, str] | None = None) -> None:
        self.context, self.cluster = context, new_cluster(context)
        self.cluster.options |= {"share.coordinator.state.topic.num.partitions": "3", **(options or {})}
        self.cluster.create_voters()
        expose_metrics(self.cluster)
        self.cluster.format_and_start()
        self.clients = context.enter_context(Clients(self.cluster, {}))
        self.tools = Tools(context.program.binary, self.cluster.bootstrap)

    def metric(self, name: str, queue: str | None = None) -> list[float]:
        series = [pair for node in self.cluster.running() for pair in scrape(node).items()]
        return [value for key, value in series if key.split("{")[0] == name and (queue is None or f'group="{queue}"' in key)]

    def log(self) -> str:
        return "".join(node.output() for node in self.cluster.nodes.values())


class Queue:
    def __init__(self, site: Site, name: str, partitions: int, options: dict[str, object]) -> None:
        self.site, self.name = site, name
        self.workers: list[subprocess.Popen[str]] = []
        self.events: list[Event] = []
        site.clients.create_topic(name, partitions, 3)
        site.clients.create_topic(f"{name}.dead", 1, 3, {"errors.deadletterqueue.group.enable": "true"})
        site.tools.configure(name, {"errors.deadletterqueue.topic.name": f"{name}.dead", **options})
        site.context.callback(self.kill_workers)

    def start(self, command: Command, count: int, *options: str) -> None:
        for _ in range(count):
            with (self.site.context.directory / f"{self.name}.log").open("ab") as log:
                words = [*command, self.site.cluster.bootstrap, self.name, *options]
                worker = subprocess.Popen(words, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=log, text=True)
            self.workers.append(worker)
            threading.Thread(target=self.read, args=(worker,), daemon=True).start()

    def read(self, worker: subprocess.Popen[str]) -> None:
        for kind, _, job in (line.strip().partition(" ") for line in worker.stdout or ()):
            self.events.append(Event(kind, job, worker, time.monotonic()))

    def kill_workers(self) -> None:
        for worker in self.workers:
            worker.kill()
            worker.wait()

    def wait_for_workers(self) -> None:
        def have_joined() -> bool:
            try:
                members = self.site.tools.describe(self.name)["members"]
            except Failure:
                # The group does not exist before its first member.
                return False
            return sum(bool(member["assignment"]) for member in members) == len(self.workers)

        wait_for(f"the workers of {self.name}", have_joined)
        # A member learns of its assignment with the same heartbeat, and then looks for the leaders.
        time.sleep(2)

    def submit(self, jobs: Iterable[str], partition: int = -1, delay_ms: int = 0) -> None:
        producer = Producer(self.site.clients.options)
        producer.list_topics(self.name, TIMEOUT_SECONDS)
        for job in jobs:
            producer.produce(self.name, job, partition=partition, headers={"milena.delay.ms": str(delay_ms)})
        check(producer.flush(TIMEOUT_SECONDS) == 0, "the jobs were not acknowledged")

    def seen(self, kind: str, job: str | None = None) -> list[Event]:
        return [event for event in list(self.events) if event.kind == kind and job in (None, event.job)]

    def wait_until_finished(self, seconds: float = TIMEOUT_SECONDS) -> None:
        wait_for(f"the end of {self.name}", lambda: all(row["lag"] == 0 for row in self.offsets()), seconds)

    def offsets(self) -> list[dict]:
        return self.site.tools.describe(self.name)["offsets"]

    def dead_letters(self) -> list[str]:
        return self.site.tools.run(f"consume {self.name}.dead --to-end").splitlines()

    def check_each_ran_once(self, count: int) -> None:
        runs = Counter(event.job for event in self.seen("start"))
        check(len(runs) == count and set(runs.values()) == {1}, f"{self.name}: {len(runs)} jobs ran {runs.total()} times")
        check(not self.dead_letters(), f"{self.name} has dead letters")


def all_workers(context: Context) -> dict[str, Command]:
    class_path = launch.java_class_path("kafka-clients")
    source = SOURCES / "JobWorker.java"
    subprocess.run(["javac", "-J-XX:TieredStopAtLevel=1", "-cp", class_path, "-d", context.directory, source], check=True)
    java: Command = ["java", "-XX:TieredStopAtLevel=1", "-Xmx128m", "-cp", f"{context.directory}:{class_path}", "JobWorker"]
    rust: dict[str, Command] = {f"rust{index}": [path.resolve()] for index, path in enumerate(context.arguments.rust_worker)}
    if not rust:
        context.skip_part("the Rust worker", "needs --rust-worker")
    return {"python": PYTHON, "go": launch.packages.go("worker")[0], "java": java, **rust}


def share_out(queue: Queue, command: Command, partition: int) -> None:
    queue.start(command, 4)
    queue.wait_for_workers()
    began = time.monotonic()
    queue.submit((f"job{number} 0.5" for number in range(100)), partition)
    wait_for(f"the jobs of {queue.name}", lambda: len(queue.seen("done")) >= 100)
    seconds = queue.seen("done")[-1].at - began
    queue.wait_until_finished()
    queue.check_each_ran_once(100)
    print(f"  {queue.name}: 100 jobs in {seconds:.1f} s")
    check(seconds < 20, f"{queue.name} took {seconds:.1f} s")


def lose_worker(queue: Queue, job: str, how: signal.Signals, seconds: float) -> None:
    queue.submit([f"{job} 3"])
    wait_for(f"the start of {job}", lambda: queue.seen("start", job))
    queue.seen("start", job)[0].worker.send_signal(how)
    wait_for(f"another worker of {queue.name} to do {job}", lambda: queue.seen("done", job), seconds)


def work_queue_clients(context: Context) -> None:
    """Each client runs every job once, wherever the jobs are. The job of a worker that dies or freezes moves."""
    site = Site(context, {"group.share.min.session.timeout.ms": "10000", "group.share.session.timeout.ms": "10000"})
    for client, command in all_workers(context).items():
        queue = Queue(site, f"{client}-spread", 6, WORK_QUEUE)
        share_out(queue, command, -1)
        queue.kill_workers()
        queue = Queue(site, f"{client}-together", 3, WORK_QUEUE)
        share_out(queue, command, 0)
        lose_worker(queue, "killed", signal.SIGKILL, 10)
        lose_worker(queue, "frozen", signal.SIGSTOP, 25)
        queue.kill_workers()


def work_queue_long_jobs(context: Context) -> None:
    """A job outlasts the default lock, `max.poll.interval.ms`, and the broker's patience with an idle connection."""
    site = Site(context, {"connections.max.idle.ms": "120000"})
    queues = []
    for client, command in all_workers(context).items():
        queues.append(Queue(site, client, 3, WORK_QUEUE))
        queues[-1].start(command, 2)
    for queue in queues:
        queue.wait_for_workers()
        queue.submit(["report 360"])
    time.sleep(360)
    for queue in queues:
        check(len(queue.seen("start")) == 1, f"{queue.name}: the job has started {len(queue.seen('start'))} times")
    for queue in queues:
        queue.wait_until_finished()
        queue.check_each_ran_once(1)


def work_queue_poison(context: Context) -> None:
    """franz-go fetches the next job before it runs one. Only the job that kills it is given up, with the option and without."""
    site = Site(context)
    for name, options in (("plain", {}), ("work", WORK_QUEUE)):
        queue = Queue(site, name, 1, options)
        queue.submit(["poison 0.5", *(f"job{number} 0.01" for number in range(9))])

        def is_done(queue: Queue = queue) -> bool:
            if not queue.workers or queue.workers[-1].poll() is not None:
                queue.start(launch.packages.go("worker")[0], 1)
            return len({event.job for event in queue.seen("done")}) == 9 and len(queue.seen("start", "poison")) == 5

        wait_for(lambda queue=queue: f"every job to run, after {[it.job for it in queue.seen('start')]}", is_done)
        queue.wait_until_finished()
        check(queue.dead_letters() == ["poison 0.5"], f"{name} has the dead letters {queue.dead_letters()}")


def work_queue_python(context: Context) -> None:
    """No job waits beside an idle worker, a silent worker keeps its connection, and an expired lock is logged with its remedy."""
    site = Site(context, {"connections.max.idle.ms": "6000", "group.share.min.record.lock.duration.ms": "1000"})
    queue = Queue(site, "idle", 4, WORK_QUEUE)
    queue.start(PYTHON, 4)
    queue.wait_for_workers()
    queue.submit((f"job{number} 15" for number in range(4)), 0)
    wait_for("four jobs to run at once", lambda: len(queue.seen("start")) == 4, 10)

    plain = Queue(site, "plain", 1, {"share.auto.offset.reset": "earliest"})
    plain.start(PYTHON, 1)
    plain.submit(["report 10"])

    hasty = Queue(site, "hasty", 1, {"share.record.lock.duration.ms": 1000})
    hasty.start(PYTHON, 1)
    check("share_lock_expired" not in site.log(), "healthy workers have caused a warning")
    hasty.submit(["slow 2"])
    wait_for("the warning", lambda: "share.work.queue.enable=true" in site.log())
    queue.wait_until_finished()
    queue.check_each_ran_once(4)
    plain.wait_until_finished()
    plain.check_each_ran_once(1)


def queue_without_workers(context: Context) -> None:
    """The metrics and the tool tell due jobs from delayed and deleted ones, for a group that has never had a member."""
    site = Site(context)
    queue = Queue(site, "jobs", 3, {"share.delay.enable": "true"})
    site.tools.run("share-groups --reset-offsets --group jobs --topic jobs --to-earliest --execute")

    def expect(due: int, waiting: int, lag: int) -> None:
        def has_figures() -> bool:
            found = [site.metric(f"milena_share_partition_{name}_records", "jobs") for name in ("due", "waiting", "lag")]
            return [len(it) for it in found] == [3, 3, 3] and [sum(it) for it in found] == [due, waiting, lag]

        wait_for(f"{due} due and {waiting} waiting jobs", has_figures)
        check(sum(row["due"] for row in queue.offsets()) == due, f"the tool shows {queue.offsets()}")

    expect(0, 0, 0)
    queue.submit(["later 0"] * 7, 1, delay_ms=3_600_000)
    expect(0, 7, 7)
    check(site.metric("milena_share_partition_due_seconds") == [0, 0, 0], "a delayed job has an age")
    began = time.monotonic()
    queue.submit(["now 0"] * 50, 0)
    expect(50, 7, 57)
    site.cluster.leader("jobs", 0).kill()
    expect(50, 7, 57)
    age = max(row["due_seconds"] for row in queue.offsets())
    check(0 < age <= time.monotonic() - began, f"the oldest job has been due for {age} s")

    site.tools.run("trim-prefix jobs --partitions 0 --offset end")
    wait_for("the expired jobs", lambda: sum(site.metric("milena_share_records_expired_total")) == 50)
    expect(0, 7, 7)
    check("share_records_expired" in site.log(), "the loss is not logged")
    site.tools.run("share-groups --reset-offsets --group jobs --topic jobs --to-latest --execute")
    expect(0, 0, 0)

    site.tools.run("topics --alter --topic jobs --partitions 6")
    wait_for("the added partitions", lambda: len(site.metric("milena_share_partition_due_records", "jobs")) == 6)
    queue.submit(["added 0"] * 9, 5)
    wait_for("the jobs of an added partition", lambda: sum(site.metric("milena_share_partition_due_records", "jobs")) == 9)
    check(sum(row["due"] for row in queue.offsets()) == 9, f"the tool shows {queue.offsets()}")


def printed_worker(context: Context) -> None:
    """The manual's worker finishes its job at a SIGTERM, has its rejections counted, and does not wait for a node that hangs."""
    site = Site(context)
    queue = Queue(site, "mail", 3, WORK_QUEUE | {"share.auto.offset.reset": "earliest"})
    printed = (launch.REPOSITORY / "docs/manual/work-queues.md").read_text().split("```python\n")[1].split("```")[0]
    printed = printed.replace('"localhost:9092"', "sys.argv[1]").replace('"mailers"', "sys.argv[2]")
    worker: Command = [sys.executable, "-c", SEND_MAIL + printed]
    queue.start(worker, 1)
    queue.submit(["long 3"])
    wait_for("the long job", lambda: queue.seen("start"))
    queue.workers[0].terminate()
    check(queue.workers.pop().wait(TIMEOUT_SECONDS) == 0, "the worker has not stopped cleanly")
    queue.start(worker, 3)
    queue.wait_for_workers()
    queue.wait_until_finished()
    queue.check_each_ran_once(1)

    queue.submit(["malformed job"] * 2)
    wait_for("the count", lambda: sum(site.metric("milena_share_partition_given_up_records_total", "mail")) == 2)
    wait_for("the dead letters", lambda: len(queue.dead_letters()) == 2)

    hung = site.cluster.leader("mail", 0)
    healthy = next(index for index in range(3) if site.cluster.leader("mail", index) is not hung)
    producer = Producer(site.clients.options)
    producer.list_topics("mail", TIMEOUT_SECONDS)
    hung.signal(signal.SIGSTOP)
    began = time.monotonic()
    producer.produce("mail", "urgent 0", partition=healthy)
    wait_for("the job of a healthy node", lambda: queue.seen("done", "urgent"), 2 * TIMEOUT_SECONDS)
    check(time.monotonic() - began < 40, f"the job has waited for {time.monotonic() - began:.0f} s")


Scenarios = dict[str, Callable[[Context], None]]
SCENARIOS: Scenarios = {it.__name__: it for it in (work_queue_python, queue_without_workers, printed_worker)}
# These need Go, Java or --rust-worker, and run only when they are named.
WITH_OTHER_CLIENTS: Scenarios = {it.__name__: it for it in (work_queue_poison, work_queue_clients, work_queue_long_jobs)}
