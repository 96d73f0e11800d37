"""Clients and a node are revoked, and the internal CA is replaced, while Java and librdkafka clients run."""

import contextlib
import json
import shutil
import socket
import ssl
import struct
from pathlib import Path

from common import (
    CA,
    CERTS,
    KEYSTORE,
    ROOT,
    RdkafkaReader,
    Ticker,
    TlsCluster,
    aquifer,
    check,
    finish,
    lose_access,
    metric,
    run,
    say,
    until,
)

CRL, NEW = ROOT / "lists.pem", ROOT / "new-certs"
(ROOT / "index").touch()
(ROOT / "ca.conf").write_text(
    "[ca]\ndefault_ca=own\n[own]\ndatabase=index\n"
    "certificate=clients.pem\nprivate_key=clients.key\ndefault_md=sha256\n"
    "[delta]\n2.5.29.27=critical,ASN1:INTEGER:1\n"
)
KEY = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]


def replace(path: Path, *parts: Path) -> None:
    (ROOT / "staged").write_text("".join(part.read_text() for part in parts))
    (ROOT / "staged").replace(path)


def issue(user: str) -> None:
    run("openssl", "req", *KEY, "-subj", f"/CN={user}", "-keyout", f"{user}.key", "-out", "request")
    run(
        "openssl",
        "x509",
        "-req",
        "-in",
        "request",
        "-CA",
        "clients.pem",
        "-CAkey",
        "clients.key",
        "-out",
        f"{user}.pem",
    )
    replace(ROOT / f"{user}.both", ROOT / f"{user}.key", ROOT / f"{user}.pem")


def publish(*revoked: str, own: Path = CERTS, lifetime: str = "-crldays=1") -> None:
    for user in revoked:
        run("openssl", "ca", "-config", "ca.conf", "-revoke", f"{user}.pem")
    run("openssl", "ca", "-config", "ca.conf", "-gencrl", lifetime, "-out", "clients.crl")
    replace(CRL, ROOT / "clients.crl", own / "crl.pem")


class Revoking(TlsCluster):
    def own_options(self, index: int) -> dict[str, object]:
        shutil.copytree(CERTS / f"node-{index + 1}", ROOT / f"tls-{index}")
        return {
            "audit.log": ROOT / f"audit-{index}.log",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SSL:SSL,CONTROLLER:SSL",
            "listener.name.controller.ssl.keystore.location": ROOT / f"tls-{index}/keystore.pem",
            "listener.name.controller.ssl.truststore.location": ROOT / f"tls-{index}/truststore.pem",
        }

    def logs(self) -> list[str]:
        return [(ROOT / f"aquifer-{index}.log").read_text() for index in range(3)]

    def reloads(self) -> list[int]:
        return [log.count("reloaded TLS certificates: listener.name.controller") for log in self.logs()]

    def install(self, name: str, *sources: str) -> None:
        """Replaces a file of each node's internal port, and waits for the reload."""
        before = self.reloads()
        for index in range(3):
            replace(ROOT / f"tls-{index}/{name}", *(Path(source.format(index + 1)) for source in sources))
        until(lambda: all(now > then for now, then in zip(self.reloads(), before, strict=True)), "a reload")


run("openssl", "req", "-x509", *KEY, "-subj", "/CN=Clients", "-keyout", "clients.key", "-out", "clients.pem")
for user in ["ann", "bob", "pinned"]:
    issue(user)
aquifer("certs", "--dir", CERTS, "--nodes", "1,2,3")
aquifer("certs", "revoke", "--dir", CERTS)
publish()
# A certificate in the truststore needs no chain.
replace(ROOT / "trusted.pem", ROOT / "clients.pem", ROOT / "pinned.pem")
options: dict[str, object] = {
    "ssl.truststore.location": ROOT / "trusted.pem",
    "ssl.client.auth": "required",
    "ssl.crl.location": CRL,
}
cluster = Revoking("SSL", 3, options | {"allow.everyone.if.no.acl.found": "true"})
cluster.wait()
cluster.run("topic", "create", "payments", "--partitions", 1)
ticker = Ticker(cluster.bootstrap, "payments")


def rdkafka(user: str) -> RdkafkaReader:
    files = {
        "ssl.certificate.location": str(ROOT / f"{user}.pem"),
        "ssl.key.location": str(ROOT / f"{user}.key"),
    }
    return RdkafkaReader(user, "payments", cluster.client(files))


def connect(context: ssl.SSLContext, port: int, session: ssl.SSLSession | None = None) -> ssl.SSLSocket:
    return context.wrap_socket(
        socket.create_connection(("127.0.0.1", port), 30), server_hostname="localhost", session=session
    )


def is_served(connection: ssl.SSLSocket) -> bool:
    with contextlib.suppress(OSError):
        connection.sendall(struct.pack(">ihhih", 10, 18, 0, 0, -1))
        return len(connection.recv(1 << 16)) > 0
    return False


def check_configuration(*more: str, expect: int) -> str:
    return aquifer(
        "check", "--config", cluster.commands[0][-1], *(f"--set={option}" for option in more), expect=expect
    )


context = ssl.create_default_context(cafile=CA)
context.load_cert_chain(ROOT / "bob.both")
idle = connect(context, cluster.sasl_ports[0])
check(is_served(idle), "bob is not served")
session = idle.session
check(
    is_served(resumed := connect(context, cluster.sasl_ports[0], session)) and resumed.session_reused,
    "no resumption",
)
session = resumed.session
ann = rdkafka("ann")
java = cluster.java_reader(
    "java", "payments", {"ssl.keystore.location": ROOT / "bob.both", "ssl.keystore.type": "PEM"}
)
revoked = [rdkafka("bob"), rdkafka("pinned"), java]
for reader in [ann, *revoked]:
    reader.keeps_reading(ticker)

say("revoking two clients, with a list that expires at once")
publish("bob", "pinned", lifetime="-crlsec=1")
aquifer("certs", "--dir", NEW, "--nodes", "1,2,3")
cluster.install("truststore.pem", str(CA), str(NEW / "ca.pem"))
lose_access(ticker, revoked)
ann.keeps_reading(ticker)
check(not is_served(idle) and not is_served(resumed), "an open connection is still served")
check(not is_served(connect(context, cluster.sasl_ports[0], session)), "a session was resumed")
audited = [line for path in ROOT.glob("audit-*.log") for line in path.read_text().splitlines()]
closed = {json.loads(line)["user"] for line in audited if "closed an open connection" in line}
check(closed == {"User:CN=bob", "User:CN=pinned"}, "the audit log lacks closed connections", closed)
check("has expired" in check_configuration(expect=0), "the check ignores an expired list")
check(metric(cluster, 0, "aquifer_crl_next_update_timestamp_seconds") < CRL.stat().st_mtime + 2, "the metric")
cluster.until_condition("crl-unusable")
run("openssl", "ca", "-config", "ca.conf", "-gencrl", "-crldays=1", "-crlexts", "delta", "-out", "delta.crl")
check("delta" in check_configuration(f"ssl.crl.location={ROOT}/delta.crl", expect=1), "a delta list")
run("openssl", "crl", "-in", "clients.crl", "-outform", "DER", "-out", "clients.der")
(ROOT / "mixed").write_bytes((CERTS / "crl.pem").read_bytes() + (ROOT / "clients.der").read_bytes())
check("in PEM" in check_configuration(f"ssl.crl.location={ROOT}/mixed", expect=1), "a list in DER is skipped")

say("the command line refuses a broker's revoked certificate")
aquifer(
    "certs", "revoke", "--dir", shutil.copytree(CERTS, ROOT / "copy"), CERTS / "host-localhost/keystore.pem"
)
(ROOT / "client").write_text(
    f"security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.location={CA}\n"
    f"ssl.crl.location={ROOT}/copy/crl.pem\n"
)
refusal = aquifer("topic", "list", "-b", cluster.secured, "--command-config", ROOT / "client", expect=1)
check("is revoked" in refusal, refusal)

say("replacing the internal CA, and then revoking node 3")
publish()
cluster.install("keystore.pem", f"{NEW}/node-{{}}/keystore.pem")
cluster.install("truststore.pem", str(NEW / "ca.pem"))
ann.keeps_reading(ticker)
# The node that reloads first closes a connection, so at most one node finds none to close.
closing = ["closed a connection with another node" in log for log in cluster.logs()]
check(sum(closing) >= 2, f"old connections stay open: {closing}")
cluster.until_condition("crl-unusable", holds=False)
replace(CRL, ROOT / "delta.crl")
failures = [f"listener '{listener}' cannot reload" for listener in ["SSL", "CONTROLLER"]]
until(lambda: all(text in cluster.run("cluster", "status", expect=None) for text in failures), "a bad list")
publish()
until(
    lambda: '"well":true' in cluster.run("cluster", "status", "--format", "json", expect=None),
    "a healthy cluster",
)
check(all(process.poll() is None for process in cluster.processes.values()), "a node has exited")
check(
    "is not a certificate"
    in aquifer("certs", "revoke", "--dir", NEW, CERTS / "node-3/keystore.pem", expect=1),
    "another CA",
)
say("unusable keystores do not delay a revocation")
issue("eve")
context.load_cert_chain(ROOT / "eve.both")
check(is_served(connect(context, cluster.sasl_ports[0])), "eve is not served")
for keystore in [KEYSTORE, *ROOT.glob("tls-*/keystore.pem")]:
    replace(keystore)
aquifer("certs", "revoke", "--dir", NEW, NEW / "node-3/keystore.pem")
publish("eve", own=NEW)
until(lambda: not is_served(connect(context, cluster.sasl_ports[0])), "eve to be refused", 30)


def is_excluded() -> bool:
    report = aquifer(
        "cluster", "status", "-b", f"127.0.0.1:{cluster.ports[0]}", "--format", "json", expect=None
    )
    return report.count('"serves":true') == 2


until(is_excluded, "node 3 to be fenced")
ann.keeps_reading(ticker)
finish()
