"""An OpenLDAP server and a Samba domain controller with the same users and groups.

alice is in `billing` through the nested group `team (a)`, and `billing` is in `team (a)` in turn.
"""

import base64
import os
import subprocess
from pathlib import Path

from common import CA, KEYSTORE, ROOT, free_port, run, spawn, until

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


class Directory:
    url: str
    admin: str
    command: list[str]
    options: dict[str, object]

    def user(self, name: str) -> str:
        raise NotImplementedError

    def disable(self, name: str) -> None:
        raise NotImplementedError

    def group(self, name: str) -> str:
        return f"cn={name},ou=groups,{BASE}"

    def start(self) -> None:
        os.environ["LDAPTLS_CACERT"] = str(CA)
        self.process = spawn("directory", self.command)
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
    def __init__(self) -> None:
        self.url, self.admin, plain = (
            f"ldaps://127.0.0.1:{free_port()}",
            f"cn=root,{BASE}",
            f"ldap://127.0.0.1:{free_port()}",
        )
        (ROOT / "ldap").mkdir()
        schemas = [
            f"include /etc/ldap/schema/{name}.schema" for name in ["core", "cosine", "inetorgperson", "nis"]
        ]
        # Like Active Directory, this server accepts an empty password as an anonymous bind.
        server = [
            "modulepath /usr/lib/ldap",
            "moduleload back_mdb",
            "moduleload ppolicy",
            "allow bind_anon_dn",
        ]
        tls = [f"TLSCertificateFile {KEYSTORE}", f"TLSCertificateKeyFile {KEYSTORE}"]
        database = [
            "database mdb",
            f"suffix {BASE}",
            f"rootdn {self.admin}",
            "rootpw Admin-secret1",
            "directory ldap",
            "overlay ppolicy",
        ]
        (ROOT / "slapd.conf").write_text("\n".join([*schemas, *server, *tls, *database, ""]))
        self.command = ["/usr/sbin/slapd", "-d", "stats", "-f", "slapd.conf", "-h", f"{self.url} {plain}"]
        # The first server is down, and the second one needs StartTLS.
        self.options = {"ldap.url": f"ldaps://127.0.0.1:{free_port()},{plain}", "ldap.user.base.dn": BASE}
        self.start()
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

    def keytab(self, principal: str) -> Path:
        path = ROOT / f"{principal.replace('/', '-')}.keytab"
        run("samba-tool", "domain", "exportkeytab", path, f"--principal={principal}", self.config)
        return path
