"""A Kerberos realm: Debian's MIT KDC on loopback, with all its files in one directory."""
import os
import subprocess
from pathlib import Path

from rig.broker import free_port, listens
from rig.packages import install

REALM = "TEST.LOCAL"


class Realm:
    def __init__(self, directory: Path) -> None:
        os.environ["PATH"] += ":/usr/sbin"
        install("krb5kdc", "krb5-kdc")
        install("kadmin.local", "krb5-admin-server")
        install("kinit", "krb5-user")
        self.directory, self.address = directory, f"127.0.0.1:{free_port()}"
        self.config, self.log = self.write_config("krb5.conf"), directory / "kdc.log"
        (directory / "kdc.conf").write_text(
            f"[kdcdefaults]\nkdc_listen = {self.address}\nkdc_tcp_listen = {self.address}\n[logging]\nkdc = FILE:{self.log}\n"
            f"[realms]\n{REALM} = {{\ndatabase_name = {directory}/db\nkey_stash_file = {directory}/stash\nmax_renewable_life = 1h\n}}\n"
        )
        os.environ.update(KRB5_CONFIG=str(self.config), KRB5_KDC_PROFILE=f"{directory}/kdc.conf", KRB5RCACHEDIR=str(directory))
        os.environ["KRB5CCNAME"] = f"FILE:{directory}/cache"
        subprocess.run(["kdb5_util", "create", "-s", "-P", "master-secret"], check=True, stdout=subprocess.DEVNULL)
        self.start()

    def write_config(self, name: str, defaults: str = "") -> Path:
        path = self.directory / name
        path.write_text(
            f"[libdefaults]\n{defaults}\ndefault_realm = {REALM}\nudp_preference_limit = 1\nqualify_shortname = \"\"\nrdns = false\n"
            "dns_lookup_kdc = false\ndns_lookup_realm = false\ndns_canonicalize_hostname = false\n"
            f"[realms]\n{REALM} = {{\nkdc = {self.address}\n}}\n"
        )
        return path

    def start(self) -> None:
        self.process = subprocess.Popen(["krb5kdc", "-n"], stderr=subprocess.DEVNULL)
        assert listens(self.process, self.address), "the KDC did not start"

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()

    def add(self, principal: str, lifetime_seconds: int = 3600) -> Path:
        """Creates a principal and returns its keytab."""
        self.admin("addprinc", "-randkey", "-maxlife", f"{lifetime_seconds} seconds", "-maxrenewlife", "1 hour", principal)
        return self.new_key(principal, self.directory / f"{principal.replace('/', '_')}.keytab")

    def new_key(self, principal: str, keytab: Path) -> Path:
        """Replaces the principal's key in the KDC, and appends the new one to `keytab`."""
        self.admin("ktadd", "-k", str(keytab), principal)
        return keytab

    def kinit(self, principal: str, *flags: str) -> None:
        """Replaces the default ticket cache."""
        subprocess.run(["kinit", *flags, "-kt", self.directory / f"{principal}.keytab", principal], check=True)

    def logins(self, principal: str) -> int:
        """How many ticket-granting tickets the KDC has issued to the principal."""
        return sum("AS_REQ" in line and "ISSUE" in line and f" {principal}@" in line for line in self.log.read_text().splitlines())

    def admin(self, *command: str) -> None:
        subprocess.run(["kadmin.local", *command], check=True, stdout=subprocess.DEVNULL)
