"""`link reverse` while a killed producer's transaction is still open."""
import json
import re
from collections.abc import Callable
from functools import partial

from appending import Pair
from clusters import TIMEOUT_SECONDS, Site, until
from regions import Region
from second_use import Job, values

WAITING = "Waiting for the open transactions"


def abandon(site: Site, region: Region) -> None:
    Job(site, region.cluster.bootstrap, "killed", "orders", timeout_ms=600_000).run("write abandoned").process.kill()


def fence(site: Site, region: Region) -> None:
    site.tool("transactions", "fence", "--transactional-id", "killed", *region.at)


def reverse(pair: Pair, name: str, end: Callable[[], object], *flags: str) -> str:
    """Calls `end` while the command waits, and returns the command's output."""
    site, log = pair.site, pair.site.directory / f"{name}.log"
    command = site.start(name, [str(site.milena), "link", "reverse", "dr", "--accept-loss", *flags, *pair.standby.at])
    until("the wait", lambda: WAITING in log.read_text() or command.poll() is not None)
    assert command.poll() is None, log.read_text()
    end()
    assert command.wait(TIMEOUT_SECONDS) == 0, log.read_text()
    return log.read_text()


def saved_values(site: Site, preview: str) -> list[str]:
    (saving,) = re.findall(r"^  milena (consume orders .*) > ", preview, re.MULTILINE)
    return [json.loads(line)["value"] for line in site.tool(*saving.split()).splitlines()]


def abandoned_transactions(site: Site) -> None:
    pair = Pair(site, "orders")
    primary, standby = pair.primary, pair.standby
    pair.write(primary, "orders", "lost")
    assert WAITING not in site.tool("link", "reverse", "dr", *standby.at, succeeds=False) + pair.append(succeeds=False)

    abandon(site, primary)
    pair.write(primary, "orders", "behind")
    assert saved_values(site, reverse(pair, "aborted", partial(fence, site, primary))) == ["lost", "behind"]

    # The command does not wait for the producer's next transaction.
    running = Job(site, primary.cluster.bootstrap, "running", "orders").run("write slow")
    preview = reverse(pair, "committed", partial(running.run, "commit", "write next"))
    running.run("abort")
    assert saved_values(site, preview) == ["lost", "behind", "slow"]
    pair.transact(primary, "orders", [["last"]])

    for region in (primary, standby):
        abandon(site, region)
        pair.write(standby, "orders", region.name)
        reverse(pair, f"append-{region.name}", partial(fence, site, region), "--append", "--execute")
    assert pair.new_values(primary, "orders") == ["lost", "behind", "slow", "last", "primary", "standby"]

    # The new link must not select the topic in which the appends have stored their progress.
    abandon(site, primary)
    reverse(pair, "link", partial(fence, site, primary), "--execute")
    assert [row["topic"] for row in site.caught_up(primary.cluster.bootstrap, "dr")["partitions"]] == ["orders"]
    assert values(primary.cluster, "orders") == values(standby.cluster, "orders")


def lasting_transaction(site: Site) -> None:
    pair = Pair(site, "orders")
    abandon(site, pair.primary)
    command = ["link", "reverse", "dr", "--accept-loss", "--execute", *pair.standby.at]
    refusal = site.tool(*command, succeeds=False)
    assert "nothing was changed" in refusal and "orders-0" in refusal, refusal
    assert len(values(pair.primary.cluster, "orders")) == 5
    listing, remedy = re.findall(r"`milena (transactions .*?)`", refusal)
    assert "killed" in site.tool(*listing.split())
    site.tool(*remedy.replace(" ID", " killed").split())
    site.tool(*command)
