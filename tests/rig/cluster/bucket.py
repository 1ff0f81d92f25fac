"""A bucket on SeaweedFS, and the options of nodes that use it for tiered storage."""
import json
import subprocess
import urllib.parse
import urllib.request
from xml.etree import ElementTree

from rig import seaweed
from rig.cluster import fixture
from rig.cluster.network import Loopback
from rig.cluster.support import Context, wait_for

KEY_ID, SECRET_KEY, BUCKET = "broker", "broker-secret", "tier"
TIER_OPTIONS = fixture.OPTIONS | {
    "remote.log.storage.system.enable": "true",
    "remote.log.manager.task.interval.ms": "500",
    "remote.log.manager.task.retry.backoff.max.ms": "1000",
    "milena.tier.upload.deadline.ms": "1000",
    "log.initial.task.delay.ms": "500",
    "log.retention.check.interval.ms": "1000",
    "log.segment.delete.delay.ms": "500",
    "transaction.state.log.num.partitions": "1",
}


class Bucket:
    """The brokers sign their requests, and this script lists and reads the objects anonymously."""

    def __init__(self, context: Context, network: Loopback) -> None:
        data, identities = context.directory / "seaweed", context.directory / "identities.json"
        data.mkdir()
        credentials = [{"accessKey": KEY_ID, "secretKey": SECRET_KEY}]
        broker = {"name": "broker", "credentials": credentials, "actions": [f"{action}:{BUCKET}" for action in ("Read", "Write", "List")]}
        identities.write_text(json.dumps({"identities": [broker, {"name": "anonymous", "actions": ["List", "Read"]}]}))
        ports = {name: network.port() for name in seaweed.PORTS}
        self.url = f"http://127.0.0.1:{ports['s3.port']}"
        self.context = context
        self.command = seaweed.command(data, identities, ports)
        self.start()
        wait_for("the bucket to be created", lambda: fetch(f"http://127.0.0.1:{ports['filer.port']}/buckets/{BUCKET}/", "POST") is not None)
        self.names("")
        store = {"s3.bucket.name": BUCKET, "s3.endpoint.url": self.url, "aws.access.key.id": KEY_ID, "aws.secret.access.key": SECRET_KEY}
        self.options = TIER_OPTIONS | {f"rsm.config.storage.{name}": value for name, value in store.items()}

    def start(self) -> None:
        with (self.context.directory / "seaweed.log").open("ab") as log:
            self.process = self.context.enter_context(subprocess.Popen(self.command, stdout=log, stderr=log))
        self.context.callback(self.process.kill)

    def names(self, prefix: str) -> list[str]:
        """The first 1,000 objects."""
        query = urllib.parse.urlencode({"list-type": 2, "prefix": prefix})
        listing = ElementTree.fromstring(wait_for("a listing", lambda: fetch(f"{self.url}/{BUCKET}?{query}")))
        return [entry.findtext("{*}Key", "") for entry in listing.findall("{*}Contents")]


def fetch(url: str, method: str = "GET") -> bytes | None:
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    try:
        with opener.open(urllib.request.Request(url, method=method), timeout=30) as response:
            return bytes(response.read())
    except OSError:
        return None
