"""An application's host in the lab, which follows the recipes of the manual."""

import contextlib
import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import psycopg2
import yaml
from psycopg2.extensions import connection, parse_dsn

from regnal.demo.binaries import User, postgres_directory, unprivileged_user
from regnal.demo.cluster import SCOPE, DemoMember
from tests.applications.clients import TABLE, Clients
from tests.faults.certificates import Certificates
from tests.faults.lab import Lab
from tests.pages import blocks_under
from tests.servers.haproxy import CONFIGURATION, OBSERVABLE_HAPROXY, read_servers
from tests.servers.pgbouncer import PGBOUNCER
from tests.waiting import wait_for

PAGE = "applications.md"
PROGRAMS = Path(__file__).parent / "programs"
JARS = [
    Path(f"/usr/share/java/{name}.jar")
    for name in ("postgresql", "HikariCP", "slf4j-api", "slf4j-nop")
]
NODE_MODULES = Path(f"{sys.prefix}-node") / "node_modules"

PGBOUNCER_SETTINGS = """\
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = 6432
unix_socket_dir = {folder}
auth_type = scram-sha-256
auth_file = {folder}/users
pool_mode = transaction
"""
"""What an administrator has before appending the manual's lines."""


def missing_programs() -> list[str]:
    programs = ("haproxy", "pgbouncer", "java", "node", "arping", "dnsmasq")
    return [name for name in programs if not shutil.which(name)] + [
        str(path) for path in (*JARS, NODE_MODULES / "pg") if not path.exists()
    ]


class ApplicationHost:
    """A host beside a lab. `cleanup` ends its programs."""

    def __init__(self, lab: Lab, cleanup: contextlib.ExitStack) -> None:
        self.lab = lab
        self._cleanup = cleanup
        self._host = lab.network.add("app")
        self._authority = str(Certificates(lab.directory).authority)
        self._folder = lab.directory / "app"
        self._folder.mkdir()
        self._account = parse_dsn(lab.cluster.connection_string())
        self._environment = {
            **os.environ,
            "PGUSER": self._account["user"],
            "PGPASSWORD": self._account["password"],
            "PGPORT": str(lab.scenario.members[0].postgres_port),
            "NODE_PATH": str(NODE_MODULES),
        }
        self._resolver: tuple[str, ...] = ()
        """A command prefix that selects the name server."""

    def recipe(self, heading: str, language: str, page: str = PAGE) -> str:
        """Return the manual's code block, with the lab's addresses and names."""
        (text,) = blocks_under(page, heading, language)
        for number, member in enumerate(self.lab.scenario.members, 1):
            text = re.sub(rf"10\.0\.0\.1{number}\b", member.host, text)
        subnet = self._host.address.rpartition(".")[0]
        return (
            text.replace("10.0.0.100", f"{subnet}.100")
            .replace(".main.service", f".{SCOPE}.service")
            .replace("/etc/ssl/regnal.crt", self._authority)
            .replace("/etc/regnal/tls/authority.crt", self._authority)
        )

    def start_haproxy(self) -> subprocess.Popen[bytes]:
        """Return the master process."""
        member = self.lab.scenario.members[0]
        text = CONFIGURATION.read_text()
        if len(self.lab.scenario.members) == 2:
            text = re.sub(r".*member3.*\n", "", text)
        if not Path(self._authority).exists():
            text = re.sub(r".*default-server check-ssl.*\n", "", text)
        shipped = self._write(
            "shipped.cfg",
            text.replace(":5432", f":{member.postgres_port}")
            .replace("port 8008", f"port {member.rest_port}")
            .replace("/etc/ssl/regnal.crt", self._authority),
        )
        _, *install, _ = self.recipe("HAProxy", "sh").splitlines()
        file = str(self._folder / "haproxy.cfg")
        script = "\n".join(install).replace("/tmp/haproxy.cfg", str(shipped))
        script = script.replace("/etc/haproxy/haproxy.cfg", file)
        subprocess.run(["sh", "-ec", script], check=True)
        return self._start("haproxy", *OBSERVABLE_HAPROXY, "-W", "-db", "-f", file)

    def failed_checks(self, member: DemoMember) -> int:
        """Return how often in a row HAProxy's tolerant check has failed, or 0 if too often."""
        name = f"member{self.lab.scenario.members.index(member) + 1}"
        rows = read_servers(self._host.address, "recent")
        (status,) = (row["status"] for row in rows if row["svname"] == name)
        found = re.fullmatch(r"UP (\d+)/(\d+)", status)
        return int(found[2]) - int(found[1]) if found else 0

    def start_pgbouncer(self) -> None:
        heading, user = "Connection pooling with PgBouncer", unprivileged_user()
        include = self._folder / "databases.ini"
        member = yaml.safe_load(self.lab.scenario.members[0].configuration.read_text())
        agent = yaml.safe_load(self.recipe(heading, "yaml", "poolers.md"))
        del agent["etcd3"]
        needed = ("scope", "ctl", "etcd3", "consul")
        agent |= {name: member[name] for name in needed if name in member}
        agent["pooler"] |= {
            "console": f"host={self._folder} port=6432 user=pgbouncer dbname=pgbouncer",
            "include": str(include),
        }
        agent["pooler"]["databases"]["single"] = {"dbname": "app", "pool_size": 1}
        lines = self.recipe(heading, "ini", "poolers.md")
        lines = lines.replace("/var/lib/regnal/pgbouncer.ini", str(include))
        settings = PGBOUNCER_SETTINGS.format(folder=self._folder) + lines
        self._write("users", '"{user}" "{password}"\n'.format(**self._account))
        self._write("pooler.yml", yaml.safe_dump(agent))
        file = self._write("pgbouncer.ini", settings)
        user.chown_tree(self._folder)
        self.start_agent()
        wait_for("the included file", include.exists)
        self._start("pgbouncer", str(PGBOUNCER), str(file), user=user)

    def start_agent(self) -> None:
        command = ("-m", "regnal", "pooler", "-c", str(self._folder / "pooler.yml"))
        self.agent = self._start(
            "agent", sys.executable, *command, user=unprivileged_user()
        )

    def connect_to_pgbouncer(self, database: str) -> connection:
        """Connect from this process, through PgBouncer's Unix socket."""
        account = {name: self._account[name] for name in ("user", "password")}
        session = psycopg2.connect(
            host=self._folder, port=6432, dbname=database, **account
        )
        self._cleanup.callback(session.close)  # PgBouncer's shutdown can wait for it.
        return session

    def start_dnsmasq(self) -> None:
        """Make the clients that start later resolve names through Consul."""
        file = self._write("dnsmasq.conf", self.recipe("Consul DNS", "ini"))
        options = ("--no-daemon", "--no-resolv", f"--conf-file={file}")
        self._start("dnsmasq", "dnsmasq", *options)
        resolver = self._write("resolv.conf", "nameserver 127.0.0.1\n")
        mount = 'mount --bind "$0" /etc/resolv.conf && exec "$@"'
        self._resolver = ("unshare", "--mount", "sh", "-c", mount, str(resolver))

    def run_libpq(self, name: str, dsn: str) -> Clients:
        self._start(name, sys.executable, str(PROGRAMS / "clients.py"), dsn)
        return Clients(self._log(name))

    def run_jdbc(self, name: str) -> Clients:
        recipe = self.recipe("JDBC with HikariCP", "properties")
        file = self._write("hikari.properties", recipe)
        options = ("-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC", "-XX:-UsePerfData")
        program = ("-cp", ":".join(map(str, JARS)), str(PROGRAMS / "Clients.java"))
        self._start(name, "java", *options, *program, str(file))
        return Clients(self._log(name))

    def run_node(self, name: str) -> Clients:
        source = self.recipe("node-postgres", "js")
        file = self._write("app.js", source + (PROGRAMS / "clients.js").read_text())
        tls = ("PGSSLMODE=verify-full", f"NODE_EXTRA_CA_CERTS={self._authority}")
        self._start(name, "env", *tls, "node", str(file))
        return Clients(self._log(name))

    def start_stalled_load(self, dsn: str) -> subprocess.Popen[bytes]:
        program = str(PROGRAMS / "stalled_load.py")
        return self._start("loads", sys.executable, program, dsn)

    def start_query(self, dsn: str, query: str) -> subprocess.Popen[bytes]:
        psql = str(postgres_directory() / "psql")
        return self._start("queries", psql, "-X", "-c", query, dsn)

    def _write(self, name: str, text: str) -> Path:
        (self._folder / name).write_text(text)
        return self._folder / name

    def _log(self, name: str) -> Path:
        return self._folder / f"{name}.log"

    def _start(
        self, name: str, *command: str, user: User | None = None
    ) -> subprocess.Popen[bytes]:
        with self._log(name).open("ab") as log:
            process = subprocess.Popen(
                [*self._host.enter(user), *(() if user else self._resolver), *command],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self._folder,
                env=os.environ if user else self._environment,
            )
        self._cleanup.callback(process.wait)
        # From version 1.23, PgBouncer takes SIGTERM as a request to wait for its clients.
        is_pgbouncer = Path(command[0]).name == "pgbouncer"
        self._cleanup.callback(process.kill if is_pgbouncer else process.terminate)
        return process


@contextlib.contextmanager
def behind_haproxy(lab: Lab) -> Iterator[Clients]:
    """Run libpq clients on a new host. Each member must have the parameter `lab.member`."""
    with contextlib.ExitStack() as cleanup:
        lab.scenario.sql(lab.scenario.leader(), TABLE)
        host = ApplicationHost(lab, cleanup)
        host.start_haproxy()
        dsn = host.recipe("HAProxy", "text").replace("dbname=app", "dbname=postgres")
        yield host.run_libpq("clients", dsn)
