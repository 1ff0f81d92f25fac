"""PostgreSQL and MariaDB from Debian and MySQL from conda-forge, as processes of a check on loopback. No system service is started."""
import os
import re
import shutil
import signal
import subprocess
import sys
from abc import ABC, abstractmethod
from collections.abc import Callable
from pathlib import Path

from rig import broker, packages
from rig.servers import Site, until

# The quotes and the space must survive connection strings.
USER, PASSWORD = "capture", "it's a \"secret\""
MYSQL_VERSION = "8.4.2"


def certificates(directory: Path, name: str) -> Path:
    """Writes a CA, and a server certificate for 127.0.0.1 that it has signed. Returns the path of the CA's certificate."""
    request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes"
    leaf = f"-CA {name}-ca.pem -CAkey {name}-ca.key -addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE"
    for stem, more in ((f"{name}-ca", ""), (name, leaf)):
        command = f"openssl {request} -subj /CN={stem} -keyout {stem}.key -out {stem}.pem {more}"
        subprocess.run(command.split(), cwd=directory, check=True, capture_output=True)
    return directory / f"{name}-ca.pem"


class Database(ABC):
    """A server with TLS and the databases `source` and `target`."""

    # What precedes a table's name in include lists and topics.
    namespace: str
    process: subprocess.Popen[bytes]
    account: str | None = None
    shutdown_signal = signal.SIGTERM

    def __init__(self, site: Site, name: str = "database", *more: str) -> None:
        """`more` are further options of the server."""
        self.site, self.port, self.directory, self.more = site, broker.free_port(), site.directory / name, list(more)
        self.directory.mkdir()
        self.ca = certificates(self.directory, "server")
        self.initialize()
        self.start()
        site.stack.callback(self.kill)
        self.populate()

    @abstractmethod
    def initialize(self) -> None: ...

    @abstractmethod
    def populate(self) -> None: ...

    @abstractmethod
    def server(self) -> list[str]: ...

    @abstractmethod
    def client(self, database: str) -> list[str]: ...

    @abstractmethod
    def source_options(self, ca: Path | None = None) -> dict[str, object]:
        """A source that verifies the server with `ca`, by default the right one."""

    @abstractmethod
    def url(self) -> str:
        """The JDBC URL of the database `target`."""

    def start(self) -> None:
        def is_ready() -> bool:
            # PostgreSQL exits while processes of its killed predecessor remain.
            if self.process.poll() is not None:
                self.launch()
            return self.attempt("SELECT 1", "").returncode == 0

        self.launch()
        until("the database", is_ready)

    def restart_self_signed(self) -> None:
        """Restarts with the certificate of PostgreSQL's documented recipe, which is its own trust anchor and is marked as a CA."""
        self.kill()
        command = "openssl req -new -x509 -days 365 -nodes -text -out server.pem -keyout server.key -subj /CN=database"
        command += " -addext subjectAltName=IP:127.0.0.1"
        subprocess.run(command.split(), cwd=self.directory, check=True, capture_output=True)
        self.ca = self.directory / "server.pem"
        assert "CA:TRUE" in self.ca.read_text()
        self.start()

    def restart_with_version_1(self) -> None:
        """Restarts with a certificate of X.509 version 1, which OpenSSL 3.0 issues for a request without extensions."""
        self.kill()
        request = "req -new -key server.key -subj /CN=database -out server.csr"
        for command in (request, "x509 -req -in server.csr -CA server-ca.pem -CAkey server-ca.key -out server.pem"):
            subprocess.run(["openssl", *command.split()], cwd=self.directory, check=True, capture_output=True)
        self.start()

    def launch(self) -> None:
        with open(self.site.directory / "database.log", "ab") as log:
            self.process = subprocess.Popen(self.server() + self.more, stdout=log, stderr=log, cwd=self.directory, user=self.account)

    def shut_down(self, seconds: float) -> None:
        """An orderly shutdown that does not wait for clients to disconnect, like `pg_ctl stop -m fast`."""
        self.process.send_signal(self.shutdown_signal)
        assert self.process.wait(seconds) == 0

    def kill(self) -> None:
        """kill -9 of the server and its child processes."""
        if self.process.poll() is None:
            self.process.send_signal(signal.SIGSTOP)
            for child in Path(f"/proc/{self.process.pid}/task/{self.process.pid}/children").read_text().split():
                os.kill(int(child), signal.SIGKILL)
            self.process.kill()
            self.process.wait()

    def attempt(self, statements: str, database: str = "source") -> subprocess.CompletedProcess[str]:
        environment = {"PATH": os.environ["PATH"], "PGPASSWORD": PASSWORD, "PGCLIENTENCODING": "UTF8"}
        return subprocess.run(self.client(database), input=statements, capture_output=True, text=True, env=environment, timeout=120)

    def sql(self, statements: str, database: str = "source") -> list[str]:
        done = self.attempt(statements, database)
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()

    def add_user(self, name: str) -> None:
        """It has the usual password, and no privileges."""
        password = PASSWORD.replace("'", "''")
        login = f"{name} PASSWORD" if isinstance(self, Postgres) else f"{name}@'127.0.0.1' IDENTIFIED BY"
        self.sql(f"CREATE USER {login} '{password}'")

    def login(self) -> dict[str, object]:
        return {"database.hostname": "127.0.0.1", "database.port": self.port, "database.user": USER, "database.password": PASSWORD}


class Postgres(Database):
    namespace = "public"
    shutdown_signal = signal.SIGINT
    # A subclass can choose another version than Debian's.
    initdb: Path | None = None

    def initialize(self) -> None:
        installed = Path("/usr/lib/postgresql").glob("*/bin/initdb")
        newest = max(installed, key=lambda path: [int(part) for part in path.parts[-3].split(".")], default=None)
        initdb = self.initdb or newest or unpack_postgres(self.directory)
        self.programs = initdb.parent
        (self.directory / "password").write_text(PASSWORD)
        # The server refuses to run as root.
        if os.geteuid() == 0:
            self.account = "nobody"
            self.site.directory.chmod(0o711)
            for path in (self.directory, *self.directory.iterdir()):
                shutil.chown(path, self.account)
        command = [self.programs / "initdb", *f"-D data -U {USER} --pwfile password -A scram-sha-256 -E UTF8 --locale C --no-sync".split()]
        subprocess.run(command, cwd=self.directory, user=self.account, check=True, stdout=subprocess.DEVNULL)

    def populate(self) -> None:
        # Defaults that the connectors must override for their sessions.
        defaults = ("DateStyle = 'SQL, DMY'", "TimeZone = 'Asia/Kolkata'", "bytea_output = escape", "IntervalStyle = sql_standard")
        for name in ("source", "target"):
            self.sql(f"CREATE DATABASE {name};" + "".join(f"ALTER DATABASE {name} SET {default};" for default in defaults), "")

    def server(self) -> list[str]:
        options = f"port={self.port} listen_addresses=127.0.0.1 unix_socket_directories= wal_level=logical shared_buffers=16MB jit=off"
        options += " dynamic_shared_memory_type=mmap ssl=on ssl_cert_file=../server.pem ssl_key_file=../server.key"
        return [str(self.programs / "postgres"), "-D", "data", *(f"--{option}" for option in options.split())]

    def client(self, database: str) -> list[str]:
        options = f"-XqAt -v ON_ERROR_STOP=1 -h 127.0.0.1 -p {self.port} -U {USER} {database or 'postgres'}"
        return [str(self.programs / "psql"), *options.split()]

    def source_options(self, ca: Path | None = None) -> dict[str, object]:
        options = {"connector.class": "io.debezium.connector.postgresql.PostgresConnector", "database.dbname": "source"}
        options |= {"publication.autocreate.mode": "filtered", "interval.handling.mode": "string"}
        return self.login() | options | {"database.sslmode": "verify-full", "database.sslrootcert": str(ca or self.ca)}

    def url(self) -> str:
        return f"jdbc:postgresql://127.0.0.1:{self.port}/target?sslmode=verify-full&sslrootcert={self.ca}"


@packages.installing()
def unpack_postgres(directory: Path) -> Path:
    """Returns the path of initdb. Installing the server's package would create and start a cluster, so only its libraries are installed."""

    def dependencies(package: str) -> list[str]:
        shown = subprocess.run(["apt-cache", "depends", "--important", package], capture_output=True, text=True, check=True).stdout
        return re.findall(r"^\s*Depends: (\S+)$", shown, re.MULTILINE)

    subprocess.run(["apt-get", "update", "-qq"], check=True)
    server = dependencies("postgresql")[0]
    libraries = [name for name in dependencies(server) if name.startswith(("lib", "zlib", "tzdata")) and "llvm" not in name]
    install = ["apt-get", "install", "-y", "-qq", "--no-install-recommends", "--no-upgrade", *libraries]
    subprocess.run(install, check=True, stdout=subprocess.DEVNULL, env={**os.environ, "DEBIAN_FRONTEND": "noninteractive"})
    subprocess.run(["apt-get", "download", "-qq", server, server.replace("-", "-client-")], cwd=directory, check=True)
    for package in directory.glob("*.deb"):
        subprocess.run(["dpkg", "--extract", package, directory / "programs"], check=True)
    return next(directory.glob("programs/usr/lib/postgresql/*/bin/initdb"))


class MariaDb(Database):
    namespace = "source"

    def initialize(self) -> None:
        # The core packages have the programs, but no service.
        packages.install("/usr/sbin/mariadbd", "mariadb-server-core")
        packages.install("mariadb", "mariadb-client-core")
        command = ["mariadb-install-db", *self.storage(), "--auth-root-authentication-method=normal", "--skip-test-db", "--force"]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)

    def storage(self) -> list[str]:
        options = ["--no-defaults", f"--datadir={self.directory}/data", "--innodb-log-file-size=16M", "--innodb-buffer-pool-size=64M"]
        # A starting server deletes the temporary tables in this directory, even those of another server.
        options.append(f"--tmpdir={self.directory}")
        return options + ["--user=root"] * (os.geteuid() == 0)

    def populate(self) -> None:
        account = f"{USER}@'127.0.0.1'"
        password = PASSWORD.replace("'", "''")
        rights = f"GRANT SELECT, BINLOG MONITOR, REPLICATION SLAVE ON *.* TO {account}; GRANT ALL ON target.* TO {account}"
        self.sql(f"CREATE DATABASE source; CREATE DATABASE target; CREATE USER {account} IDENTIFIED BY '{password}'; {rights}", "")

    def server(self) -> list[str]:
        options = f"port={self.port} bind-address=127.0.0.1 socket={self.directory}/socket skip-name-resolve character-set-server=utf8mb4"
        options += " log-bin=binlog server-id=1 binlog-format=ROW binlog-row-metadata=FULL sync-binlog=1 default-time-zone=+05:30"
        options += f" ssl-cert={self.directory}/server.pem ssl-key={self.directory}/server.key"
        return ["/usr/sbin/mariadbd", *self.storage(), *(f"--{option}" for option in options.split())]

    def client(self, database: str) -> list[str]:
        # With ANSI_QUOTES, both databases take the same quoted names.
        options = f"-BN -u root -S {self.directory}/socket --default-character-set=utf8mb4 --binary-as-hex {database}"
        return ["mariadb", "--no-defaults", "--init-command=SET sql_mode = 'ANSI_QUOTES,STRICT_ALL_TABLES'", *options.split()]

    def source_options(self, ca: Path | None = None) -> dict[str, object]:
        options = {"connector.class": "io.debezium.connector.mysql.MySqlConnector", "database.server.id": "77"}
        options |= {"database.include.list": "source", "bigint.unsigned.handling.mode": "precise"}
        return self.login() | options | {"database.ssl.mode": "verify_identity", "database.ssl.truststore": str(ca or self.ca)}

    def url(self) -> str:
        return f"jdbc:mariadb://127.0.0.1:{self.port}/target?sslMode=verify-full&serverSslCert={self.ca}"


class MySql(MariaDb):
    """With GTIDs. The connectors' user cannot lock tables, as on a hosted server."""

    version = MYSQL_VERSION

    def initialize(self) -> None:
        self.programs = packages.CACHE / f"mysql-{self.version}" / "bin"
        if not (self.programs / "mysqld").exists():
            if not shutil.which("micromamba"):
                sys.exit("this check installs MySQL with micromamba, which is not on the PATH")
            create = f"micromamba create --yes --quiet --override-channels --channel conda-forge mysql-server={self.version}"
            create += f" mysql-client={self.version} --prefix"
            subprocess.run([*create.split(), self.programs.parent], check=True, stdout=sys.stderr)
        subprocess.run([self.programs / "mysqld", *self.storage(), "--initialize-insecure"], check=True, capture_output=True)

    def storage(self) -> list[str]:
        options = ["--no-defaults", f"--datadir={self.directory}/data", "--innodb-redo-log-capacity=32M", "--innodb-buffer-pool-size=64M"]
        return options + ["--user=root"] * (os.geteuid() == 0)

    def populate(self) -> None:
        account, password = f"{USER}@'127.0.0.1'", PASSWORD.replace("'", "''")
        rights = f"GRANT SELECT, REPLICATION CLIENT, REPLICATION SLAVE ON *.* TO {account}; GRANT ALL ON target.* TO {account}"
        self.sql(f"CREATE DATABASE source; CREATE DATABASE target; CREATE USER {account} IDENTIFIED BY '{password}'; {rights}", "")

    def server(self) -> list[str]:
        options = f"port={self.port} bind-address=127.0.0.1 socket={self.directory}/socket skip-name-resolve mysqlx=OFF server-id=1"
        options += " log-bin=binlog binlog-row-metadata=FULL gtid-mode=ON enforce-gtid-consistency=ON default-time-zone=+05:30"
        options += f" ssl-cert={self.directory}/server.pem ssl-key={self.directory}/server.key cte-max-recursion-depth=1000000"
        options += " character-set-server=utf8mb4 collation-server=utf8mb4_0900_ai_ci"
        return [str(self.programs / "mysqld"), *self.storage(), *(f"--{option}" for option in options.split())]

    def client(self, database: str) -> list[str]:
        return [str(self.programs / "mysql"), *super().client(database)[1:]]

    def url(self) -> str:
        return f"jdbc:mysql://127.0.0.1:{self.port}/target?sslMode=VERIFY_IDENTITY&serverSslCert={self.ca}"


def for_each(check: Callable[[Site, Database], None], *kinds: type[Database]) -> dict[str, Callable[[Site], None]]:
    """The checks `KIND_NAME`, which run `check` on a new server of each kind, and have its description."""

    def on(kind: type[Database]) -> Callable[[Site], None]:
        def run(site: Site) -> None:
            check(site, kind(site))

        run.__doc__ = check.__doc__
        return run

    return {f"{kind.__name__.lower()}_{check.__name__}": on(kind) for kind in kinds}
