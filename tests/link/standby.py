"""What a secured standby reports about users, ACLs and its link's certificate."""
import re
import time
import urllib.request

from clusters import Site, broker, properties, until
from regions import Region, Security


def standby_access(site: Site) -> None:
    security, metrics = Security(site), f"127.0.0.1:{broker.free_port()}"
    primary = Region(site, "primary", 1, security=security)
    standby = Region(site, "standby", 1, security=security, options={"metrics.listener": metrics})

    def link(*words: str, succeeds: bool | None = True) -> str:
        return site.tool("link", *words, *standby.at, succeeds=succeeds)

    def scrape() -> str:
        opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
        return str(opener.open(f"http://{metrics}/metrics", timeout=60).read().decode())

    def read_settings_again() -> None:
        link("update", "dr", "--throttle", "0")

    site.tool("topics", "create", "orders", *primary.at)
    primary.add_user("reports")
    standby.add_user("operator")
    matching_nobody = ("User:app --topic orders*", "User:shop-* --topic orders", "User:app --topic a --allow-host db")
    for acl in ("User:reports --topic orders", *matching_nobody):
        site.tool("acls", "--add", "--operation", "Read", "--allow-principal", *acl.split(), *primary.at)
    assert "add --source-config" in link("create", "dr", "--source-bootstrap-server", primary.wan.bootstrap, succeeds=False)
    link("create", "dr", "--source-config", primary.client_file("link", primary.wan.bootstrap))
    until("the missing user", lambda: 'user "reports"' in link("status", "dr", succeeds=None))
    assert "solves none of the problems" in link("failover", "dr", "--dry-run")
    assert re.search(r'milena_link_findings\{link="dr"\} [1-9]', scrape())
    standby.add_user("reports")
    read_settings_again()
    site.caught_up(standby.cluster.bootstrap, "dr")
    assert "only here" not in link("status", "dr") and "Nothing stands in the way" in link("promote", "dr", "--dry-run")
    (expiry,) = re.findall(r'milena_tls_expiry_timestamp_seconds\{listener="link:dr",store="truststore"\} (\S+)', scrape())
    assert 29 < (float(expiry) - time.time()) / 86_400 < 31

    primary.add_user("link", "changed")
    primary.wan.point_at(primary.cluster)
    until("the refused login", lambda: "refused the link's credentials" in link("status", "dr", succeeds=None))
    file = properties(site.directory / "changed.properties", security.client_options("link", "changed"))
    assert "refused" not in link("update", "dr", "--source-config", file)

    site.tool("user", "delete", "reports", *primary.at)
    read_settings_again()
    surplus = 'users that have a password only here: "reports";'
    until("the surplus user", lambda: surplus in link("status", "dr", succeeds=None))
    site.caught_up(standby.cluster.bootstrap, "dr")
    for command in ("status dr", "promote dr --dry-run", "failover dr --dry-run"):
        assert link(*command.split()).count(surplus) == 1, command
    assert 'milena_link_findings{link="dr"} 0' in scrape()
    site.tool("topics", "delete", "orders", *primary.at)
    site.tool("topics", "create", "orders", *primary.at)
    until("the remedy", lambda: "delete the topic here" in link("status", "dr", succeeds=None))
    primary.kill()
    assert surplus in link("failover", "dr") and surplus in link("status", "dr")
