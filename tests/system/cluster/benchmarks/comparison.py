"""`bench perf`: the same producer and consumer runs against both brokers, merged into a results file."""
import argparse
import contextlib
import datetime
import hashlib
import itertools
import os
import platform
import re
import shutil
import subprocess
import tempfile
import time
from pathlib import Path

from benchmarks import perf_tools
from benchmarks.measurements import cpu_seconds, kernel_thread_seconds, report
from benchmarks.perf_tools import RECORD_BYTES, Target
from benchmarks.results import Configuration, Results, Row, Settings
from rig.cluster import launch, page_cache
from rig.cluster.nodes import Milena, Node, Program
from rig.cluster.support import check

SYSCTLS = ("vm.dirty_background_ratio", "vm.dirty_ratio", "vm.dirty_expire_centisecs", "net.ipv4.tcp_congestion_control")
WARM_UP_RECORDS = 300_000


def perf(programs: list[Program], arguments: argparse.Namespace) -> None:
    """Saves after each row. The brokers alternate, so that a drift in the machine's speed affects both."""
    results = Results.resume(arguments.results, settings(arguments))
    arguments.results.parent.mkdir(parents=True, exist_ok=True)
    check_disk(arguments)
    matrix = itertools.product(arguments.batch_kib or [16], arguments.nodes or [1, 3], arguments.protocol or ["plaintext", "tls"])
    with page_cache.limited_to(arguments.page_cache_gib) as check_limit:
        for configuration, program in itertools.product(itertools.starmap(Configuration, matrix), programs):
            row = measure(program, configuration, arguments)
            check_limit()
            results.merge(row)
            results.save(arguments.results)
    print(f"wrote {arguments.results}")
    check(subprocess.run([Path(__file__).parents[1] / "charts", arguments.results]).returncode == 0, "drawing the charts failed")


def settings(arguments: argparse.Namespace) -> Settings:
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return Settings(
        tools=f"Kafka {launch.packages.JAVA}'s Java" if arguments.tools == "kafka" else "Milena's",
        record_bytes=RECORD_BYTES,
        partitions=perf_tools.PARTITIONS,
        stored_gib=arguments.gib,
        page_cache_gib=arguments.page_cache_gib,
        fixed_records_per_second=arguments.rate,
        latency_seconds=arguments.latency_seconds,
        broker_options=perf_tools.OPTIONS,
        cpu=model[1] if model else platform.machine(),
        cores=len(os.sched_getaffinity(0)),
        memory_gib=round(page_cache.memory_bytes("MemTotal") / (1 << 30)),
        kernel=platform.release().split("-")[0],
        sysctl={name: Path("/proc/sys", *name.split(".")).read_text().strip() for name in SYSCTLS},
    )


def check_disk(arguments: argparse.Namespace) -> None:
    directory = tempfile.gettempdir()
    kind = subprocess.check_output(["stat", "--file-system", "--format=%T", directory], text=True).strip()
    check(kind not in ("tmpfs", "ramfs"), f"{directory} is in memory; set TMPDIR to a directory on the disk to measure")
    # The margin is for the fixed-rate run and Milena's journals.
    needed, free = arguments.gib * 1.1 + 4, shutil.disk_usage(directory).free / (1 << 30)
    check(free > needed, f"{directory} has {free:.0f} GiB free, but a run needs {needed:.0f}; lower --gib or set TMPDIR")
    cache = arguments.page_cache_gib or page_cache.memory_bytes("MemTotal") / (1 << 30)
    if arguments.gib < 2 * cache:
        print(f"warning: a page cache of {cache:.1f} GiB can hide the disk from a run of {arguments.gib:g} GiB; raise --gib")


def measure(program: Program, configuration: Configuration, arguments: argparse.Namespace) -> Row:
    began = time.monotonic()
    flags = ("--command-property", f"batch.size={configuration.batch_kib << 10}")
    with perf_tools.running(program, arguments, configuration.nodes, configuration.protocol == "tls", {}) as target:
        warm_up_seconds = warm_up(target, flags)
        runs = []
        for _ in range(arguments.repeat):
            runs.append({figure: round(value, 2) for figure, value in run(target, flags).items()})
            print(f"{program.name}, {configuration}, after {time.monotonic() - began:.0f} s: {runs[-1]}")
        if isinstance(program, Milena) and (configuration.nodes, configuration.protocol) == (1, "tls"):
            target.delete_topic()
            report(program.name, "KiB per idle TLS connection", [perf_tools.idle_tls_kib(target)])
    return Row(program.name, configuration, version(program), datetime.date.today().isoformat(), warm_up_seconds, runs)


def warm_up(target: Target, flags: tuple[str, ...]) -> int:
    """Produces and consumes at least once, and for Kafka until --warm-up has elapsed. Returns the seconds taken."""
    began, topic = time.monotonic(), target.new_topic()
    records = min(WARM_UP_RECORDS, perf_tools.records_per_run(target.arguments) // len(target.cluster.nodes))
    while True:
        target.produce(topic, records, *flags)
        target.consume(topic, records)
        elapsed = time.monotonic() - began
        if isinstance(target.cluster.program, Milena) or elapsed >= target.arguments.warm_up:
            return round(elapsed)


def run(target: Target, flags: tuple[str, ...]) -> dict[str, float]:
    """Produces at full speed, consumes everything from the start, then produces at a fixed rate."""
    arguments, nodes = target.arguments, target.cluster.running()
    records = perf_tools.records_per_run(arguments) // len(nodes)
    size = records * RECORD_BYTES
    topic = target.new_topic()

    written, kernel, jit = disk_bytes("pgpgout"), kernel_thread_seconds(), jit_seconds(nodes)
    full = target.produce(topic, records, *flags, excluded=records // 10)
    written, kernel, jit = disk_bytes("pgpgout") - written, kernel_thread_seconds() - kernel, jit_seconds(nodes) - jit
    cache = page_cache.memory_bytes("Active(file)", "Inactive(file)")
    # A follower that has left the ISR would make the writes cheaper.
    check(not (problem := target.cluster.problem()), f"after producing, {problem}")

    os.sync()
    read = disk_bytes("pgpgin")
    consumed, consume_cpu = target.consume(topic, records)
    read = disk_bytes("pgpgin") - read

    measured = arguments.rate * arguments.latency_seconds
    fixed = target.produce(topic, measured + measured * 2 // 3, *flags, rate=arguments.rate, excluded=measured * 2 // 3)
    wanted = arguments.rate * RECORD_BYTES / (1 << 20)
    if fixed.mib_per_second < 0.9 * wanted:
        print(f"warning: the fixed-rate run reached {fixed.mib_per_second:.1f} of {wanted:.1f} MiB/s, so its latency includes a backlog")
    return {
        "produce_mib_s": full.mib_per_second,
        "full_speed_p99_ms": full.p99_ms,
        "fixed_rate_p50_ms": fixed.p50_ms,
        "fixed_rate_p99_ms": fixed.p99_ms,
        "consume_mib_s": consumed,
        "produce_cpu_s_per_gb": full.cpu_seconds_per_gb,
        "consume_cpu_s_per_gb": consume_cpu,
        "peak_rss_mib": max(map(peak_resident_mib, nodes)),
        # The rest shows whether the run measured what it should.
        "fixed_rate_achieved_mib_s": fixed.mib_per_second,
        "produce_jit_cpu_s_per_gb": jit / size * 1e9,
        "produce_kernel_threads_cpu_s_per_gb": kernel / size * 1e9,
        "produce_to_disk_percent": 100 * written / (size * len(nodes)),
        "consume_from_disk_percent": 100 * read / size,
        "page_cache_mib": cache >> 20,
    }


def disk_bytes(counter: str) -> int:
    """For the whole machine."""
    return int(dict(map(str.split, Path("/proc/vmstat").read_text().splitlines()))[counter]) << 10


def jit_seconds(nodes: list[Node]) -> float:
    """The CPU time of the JVM's compiler threads, which is part of the broker's. It approaches zero as Kafka warms up."""
    total = 0.0
    for node in nodes:
        for thread in Path(f"/proc/{node.process.pid}/task").iterdir():
            with contextlib.suppress(OSError):
                total += cpu_seconds(f"{node.process.pid}/task/{thread.name}") if "CompilerThre" in (thread / "comm").read_text() else 0
    return total


def peak_resident_mib(node: Node) -> int:
    return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{node.process.pid}/status").read_text())[1]) >> 10


def version(program: Program) -> str:
    if isinstance(program, Milena):
        with program.binary.open("rb") as binary:
            digest = hashlib.file_digest(binary, "sha256").hexdigest()[:12]
        return f"{subprocess.check_output([program.binary, '--version'], text=True).strip()}, SHA-256 {digest}"
    return f"{launch.packages.JAVA}, {subprocess.check_output(['java', '--version'], text=True).splitlines()[0]}"
