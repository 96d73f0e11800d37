"""An OpenLDAP server and a Samba domain controller with the same users and groups.

alice is in `billing` through the nested group `team (a)`, and `billing` is in `team (a)` in turn.
"""

import base64
import os
import socket
import ssl
import struct
import subprocess
from pathlib import Path

from common import CA, KEYSTORE, ROOT, TlsCluster, free_port, run, spawn, until

BASE = "dc=example,dc=org"
PASSWORD = "Pä55 word*(\\"
ODD_USER = "o'brien (ext)"
USERS = ["alice", "bob", "carol", "dave", "erin", "frank", ODD_USER, "admin"]
MEMBERS = {
    "team (a)": ["alice", "carol", ODD_USER],
    "billing": ["dave"],
    "blocked": ["carol"],
    "operators": ["bob"],
}


def encoded(attribute: str, value: bytes) -> str:
    return f"{attribute}:: {base64.b64encode(value).decode()}"


class Connection:
    """A TLS connection to a broker, which never retries."""

    def __init__(self, port: int, certificate: tuple[Path, Path] | None = None) -> None:
        context = ssl.create_default_context(cafile=CA)
        if certificate:
            context.load_cert_chain(*certificate)
        self.socket = context.wrap_socket(
            socket.create_connection(("localhost", port), 60), server_hostname="localhost"
        )
        self.responses = self.socket.makefile("rb")

    def request(self, key: int, body: bytes) -> bytes:
        try:
            self.socket.sendall(struct.pack(">ihhih", len(body) + 10, key, 1, 0, -1) + body)
            return self.responses.read(int.from_bytes(self.responses.read(4), "big"))[4:]
        except (ConnectionError, ssl.SSLError):
            return b""

    def is_open(self) -> bool:
        return bool(self.request(3, bytes(4)))


class PlainConnection(Connection):
    """Sends the token itself, because clients refuse to send some credentials."""

    def __init__(self, cluster: TlsCluster, user: str, password: str = PASSWORD) -> None:
        super().__init__(cluster.sasl_ports[0])
        token = f"\0{user}\0{password}".encode()
        self.request(17, b"\0\5PLAIN")
        code = self.request(36, struct.pack(">i", len(token)) + token)[:2]
        self.login = {b"": "unavailable", b"\0\0": "accepted"}.get(code, "refused")


class Directory:
    name = "directory"
    url: str
    admin: str
    command: list[str]
    options: dict[str, object]

    def user(self, name: str) -> str:
        raise NotImplementedError

    def disable(self, name: str) -> None:
        raise NotImplementedError

    def set_password(self, dn: str, password: str) -> None:
        self.modify(dn, "replace", "userPassword", password)

    def group(self, name: str) -> str:
        return f"cn={name},ou=groups,{BASE}"

    def start(self) -> None:
        os.environ["LDAPTLS_CACERT"] = str(CA)
        self.process = spawn(self.name, self.command)
        until(
            lambda: "dn:" in run("ldapsearch", *self.login(), "-b", "", "-s", "base", expect=None),
            "the directory",
        )

    def stop(self) -> None:
        self.process.terminate()
        self.process.wait()

    def login(self) -> list[str]:
        return ["-x", "-H", self.url, "-D", self.admin, "-w", "Admin-secret1"]

    def add(self, dn: str, *lines: str) -> None:
        run("ldapadd", *self.login(), text="\n".join([f"dn: {dn}", *lines, ""]))

    def modify(self, dn: str, change: str, attribute: str, value: str) -> None:
        run(
            "ldapmodify",
            *self.login(),
            text=f"dn: {dn}\nchangetype: modify\n{change}: {attribute}\n{attribute}: {value}\n",
        )

    def add_groups(self, *lines: str) -> None:
        for name, members in MEMBERS.items():
            own = [line.format(name) for line in lines]
            self.add(self.group(name), *own, *(f"member: {self.user(member)}" for member in members))
        self.modify(self.group("billing"), "add", "member", self.group("team (a)"))
        self.modify(self.group("team (a)"), "add", "member", self.group("billing"))


class OpenLdap(Directory):
    def __init__(self, name: str = "directory", *more: str, entries: str = "") -> None:
        """`more` has lines of the database's configuration, and `entries` replaces the usual content."""
        self.name = name
        self.url, self.admin, plain = (
            f"ldaps://127.0.0.1:{free_port()}",
            f"cn=root,{BASE}",
            f"ldap://127.0.0.1:{free_port()}",
        )
        (ROOT / name).mkdir()
        schemas = [
            f"include /etc/ldap/schema/{name}.schema" for name in ["core", "cosine", "inetorgperson", "nis"]
        ]
        # Like Active Directory, this server accepts an empty password as an anonymous bind.
        server = [
            "modulepath /usr/lib/ldap",
            "moduleload back_mdb",
            "moduleload ppolicy",
            "allow bind_anon_dn",
            "objectclass ( 1.3.6.1.1.1.2.18 NAME 'groupOfMembers' SUP top STRUCTURAL MUST cn MAY member )",
        ]
        tls = [f"TLSCertificateFile {KEYSTORE}", f"TLSCertificateKeyFile {KEYSTORE}"]
        database = [
            "database mdb",
            f"suffix {BASE}",
            f"rootdn {self.admin}",
            "rootpw Admin-secret1",
            f"directory {name}",
            "dbnosync",
            "maxsize 100000000",
            "overlay ppolicy",
            *more,
        ]
        (ROOT / f"{name}.conf").write_text("\n".join([*schemas, *server, *tls, *database, ""]))
        self.command = ["/usr/sbin/slapd", "-d", "stats", "-f", f"{name}.conf", "-h", f"{self.url} {plain}"]
        # The first server is down, and the second one needs StartTLS.
        self.options = {"ldap.url": f"ldaps://127.0.0.1:{free_port()},{plain}", "ldap.user.base.dn": BASE}
        run("/usr/sbin/slapadd", "-q", "-f", f"{name}.conf", text=entries)
        self.start()
        if not entries:
            self.fill()

    def fill(self) -> None:
        self.add(BASE, "objectClass: domain")
        for unit in ["people", "groups", "elsewhere"]:
            self.add(f"ou={unit},{BASE}", "objectClass: organizationalUnit")
        for name in USERS:
            password = encoded("userPassword", PASSWORD.encode())
            self.add(self.user(name), "objectClass: inetOrgPerson", f"cn: {name}", f"sn: {name}", password)
        self.add_groups("objectClass: groupOfNames")

    def user(self, name: str) -> str:
        return f"uid={name},ou=people,{BASE}"

    def disable(self, name: str) -> None:
        self.modify(self.user(name), "add", "pwdAccountLockedTime", "000001010000Z")


class ActiveDirectory(Directory):
    """Samba listens on the standard ports, so it needs a network namespace."""

    def __init__(self) -> None:
        subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
        self.url, self.admin, home = "ldaps://127.0.0.1", "Administrator@example.org", ROOT / "samba"
        self.config = f"--configfile={home}/etc/smb.conf"
        settings = {
            "server services": "ldap, kdc",
            "interfaces": "lo",
            "bind interfaces only": "yes",
            "log file": "/dev/stdout",
        }
        settings |= {"tls keyfile": str(KEYSTORE), "tls certfile": str(KEYSTORE), "tls cafile": str(CA)}
        settings |= {
            "pid directory": str(home),
            "ncalrpc dir": f"{home}/rpc",
            "posix:eadb": f"{home}/eadb.tdb",
        }
        settings |= {"vfs objects": "dfs_samba4 acl_xattr xattr_tdb"}
        domain = [
            "--realm=EXAMPLE.ORG",
            "--domain=EXAMPLE",
            "--host-name=dc",
            "--dns-backend=NONE",
            "--adminpass=Admin-secret1",
        ]
        options = [f"--option={name}={value}" for name, value in settings.items()]
        run("samba-tool", "domain", "provision", f"--targetdir={home}", *domain, *options)
        self.command = ["/usr/sbin/samba", "--interactive", "--model=single", self.config, *options]
        self.options = {"ldap.url": self.url, "ldap.schema": "active-directory", "ldap.user.base.dn": BASE}
        self.start()
        self.add(f"ou=groups,{BASE}", "objectClass: organizationalUnit")
        for name in [*USERS, "kafka"]:
            password = encoded("unicodePwd", f'"{PASSWORD}"'.encode("utf-16-le"))
            service = ["servicePrincipalName: kafka/localhost", "msDS-SupportedEncryptionTypes: 24"] * (
                name == "kafka"
            )
            self.add(
                self.user(name),
                "objectClass: user",
                f"sAMAccountName: {name}",
                "userAccountControl: 512",
                password,
                *service,
            )
        self.add_groups("objectClass: group", "sAMAccountName: {}")
        realm = "[realms]\nEXAMPLE.ORG = {\n kdc = 127.0.0.1\n}\n"
        (ROOT / "krb5.conf").write_text(
            f"[libdefaults]\ndefault_realm = EXAMPLE.ORG\nrdns = false\n"
            f"dns_canonicalize_hostname = false\n{realm}"
        )
        os.environ["KRB5_CONFIG"] = str(ROOT / "krb5.conf")

    def user(self, name: str) -> str:
        return f"cn={name},cn=Users,{BASE}"

    def disable(self, name: str) -> None:
        self.modify(self.user(name), "replace", "userAccountControl", "514")

    def set_password(self, dn: str, password: str) -> None:
        value = encoded("unicodePwd", f'"{password}"'.encode("utf-16-le"))
        run("ldapmodify", *self.login(), text=f"dn: {dn}\nchangetype: modify\nreplace: unicodePwd\n{value}\n")

    def keytab(self, principal: str) -> Path:
        path = ROOT / f"{principal.replace('/', '-')}.keytab"
        run("samba-tool", "domain", "exportkeytab", path, f"--principal={principal}", self.config)
        return path
