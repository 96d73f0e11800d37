"""Users and groups from `slapd` or `samba` (the argument), with running Java and librdkafka clients."""

import json
import os
import sys

from common import (
    CA,
    CERTS,
    ROOT,
    RdkafkaReader,
    Reader,
    Ticker,
    TlsCluster,
    aquifer,
    check,
    finish,
    lose_access,
    metric,
    run,
    say,
    signed_in,
    until,
)
from directories import BASE, ODD_USER, PASSWORD, ActiveDirectory, OpenLdap, PlainConnection

IS_SAMBA = sys.argv[1] == "samba"
if IS_SAMBA and "IN_NAMESPACE" not in os.environ:
    ROOT.rmdir()
    os.execvp("unshare", ["unshare", "--net", "env", "IN_NAMESPACE=1", sys.executable, "-B", *sys.argv])

aquifer("certs", "--dir", CERTS, "--host", "localhost,127.0.0.1")
directory = ActiveDirectory() if IS_SAMBA else OpenLdap()
options = directory.options | {
    "ldap.bind.dn": directory.admin,
    "ldap.bind.password": "Admin-secret1",
    "ldap.ssl.truststore.location": CA,
    "ldap.cache.max.age.ms": 30_000,
    "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
    "super.users": "User:ANONYMOUS;User:admin;User:erin;User:frank;Group:operators",
    "delegation.token.secret.key": "the secret of the tokens",
    "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,SASL_SSL:SASL_SSL,LOCAL:SASL_PLAINTEXT",
    "listener.name.local.sasl.enabled.mechanisms": "PLAIN",
    "listener.name.local.plain.sasl.jaas.config": "PlainLoginModule required user_erin=local;",
}
KERBEROS = (
    "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true "
    'keyTab="{}" principal="{}";'
)
if isinstance(directory, ActiveDirectory):
    options |= {
        "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256,GSSAPI",
        "sasl.kerberos.service.name": "kafka",
        "listener.name.sasl_ssl.gssapi.sasl.jaas.config": KERBEROS.format(
            directory.keytab("kafka/localhost"), "kafka/localhost@EXAMPLE.ORG"
        ),
    }


class Cluster(TlsCluster):
    def listeners(self, index: int) -> str:
        return super().listeners(index) + ",LOCAL://127.0.0.1:0"


cluster = Cluster("SASL_SSL", 1, options)
cluster.wait()


def plain_login(user: str, password: str) -> str:
    return PlainConnection(cluster, user, password).login


def rdkafka(user: str, mechanism: str = "PLAIN", password: str = PASSWORD) -> RdkafkaReader:
    login = {"sasl.mechanism": mechanism, "sasl.username": user, "sasl.password": password}
    return RdkafkaReader(f"{user} with {mechanism}", "payments", cluster.client(login))


def java(user: str) -> Reader:
    if isinstance(directory, ActiveDirectory):
        module = KERBEROS.format(directory.keytab(user), f"{user}@EXAMPLE.ORG")
        return cluster.java_reader(
            user, "payments", {"sasl.kerberos.service.name": "kafka", "sasl.jaas.config": module}
        )
    escaped = PASSWORD.replace("\\", "\\" * 4).replace("ä", "\\u00e4")
    module = "org.apache.kafka.common.security.plain.PlainLoginModule required "
    module += f'username="{user}" password="{escaped}";'
    return cluster.java_reader(user, "payments", {"sasl.mechanism": "PLAIN", "sasl.jaas.config": module})


def run_with_scram(login: str, *command: str, expect: int = 0) -> str:
    config = ROOT / "scram.properties"
    config.write_text(
        f"security.protocol=SASL_SSL\nssl.truststore.location={CA}\nssl.truststore.type=PEM\n"
        f"sasl.mechanism=SCRAM-SHA-256\nsasl.jaas.config=ScramLoginModule required {login};\n"
    )
    return aquifer(*command, "--bootstrap-server", cluster.secured, "--command-config", config, expect=expect)


def explain(user: str, topic: str = "payments") -> tuple[list[str], bool, str]:
    found = json.loads(cluster.run("acl", "explain", "--user", user, "--topic", topic, "--format", "json"))
    read = next(decision for decision in found["decisions"] if decision["operation"] == "Read")
    return found["groups"], read["allowed"], read["reason"]


def check_configuration(*more: str, expect: int) -> str:
    return aquifer(
        "check", "--config", cluster.commands[0][-1], *(f"--set={option}" for option in more), expect=expect
    )


check(
    "accepts the service account" in check_configuration(expect=0), "the check has not tested the directory"
)
check("ldap.bind.password" in check_configuration("ldap.bind.password=wrong", expect=1), "a wrong password")
check(
    "ldap.user.base.dn" in check_configuration(f"ldap.user.base.dn=ou=groups,{BASE}", expect=1),
    "a wrong subtree",
)
check("not trusted" in check_configuration("ldap.ssl.truststore.location=", expect=1), "an untrusted server")

cluster.run("topic", "create", "payments", "--partitions", 1)
for principal, deny in [("Group:Billing", []), ("Group:blocked", ["--deny"]), ("User:service", [])]:
    cluster.run(
        "acl", "create", "--principal", principal, "--operation", "read", "--topic", "payments", *deny
    )
for user in ["admin", "service", "dave", "Carol"]:
    cluster.create_user(user, "local")
ticker = Ticker(cluster.bootstrap, "payments")
removed = [rdkafka("ALICE"), java("alice")]
disabled = [rdkafka("dave", "SCRAM-SHA-256", "local"), java("dave")]
others = [rdkafka(ODD_USER), rdkafka("bob"), rdkafka("frank"), rdkafka("service", "SCRAM-SHA-256", "local")]
administrator = rdkafka("admin", "SCRAM-SHA-256", "local")
denied = [rdkafka("carol"), rdkafka("Carol", "SCRAM-SHA-256", "local")]

wrong = [("alice", ""), ("alice", "wrong"), ("", PASSWORD), ("nobody", PASSWORD)]
wrong += [(local_super_user, PASSWORD) for local_super_user in ["admin", "erin"]]
for user, password in wrong + [(pattern, PASSWORD) for pattern in ["ali*", "*", "alice)(cn=*", "\\61lice"]]:
    check(plain_login(user, password) == "refused", repr(user), "has logged in with", repr(password))

for owner, status in [("User:bob", 0), ("User:Bob", 1)]:
    create = ["token", "create", "--owner", owner, "--format", "json"]
    token = json.loads(run_with_scram("username=admin password=local", *create))
    login = f'username="{token["id"]}" password="{token["hmac"]}" tokenauth=true'
    run_with_scram(login, "topic", "list", expect=status)

groups, allowed, reason = explain("ALICE")
check(allowed and "Group:Billing" in reason and {"billing", "team (a)"} <= set(groups), groups, reason)
check(("domain users" in groups) == IS_SAMBA, "the primary group", groups)
check(not explain("carol")[1] and "Group:blocked" in explain("carol")[2], explain("carol"))
check(explain("bob")[1:] == (True, "super.users has Group:operators"), explain("bob"))
if not IS_SAMBA:
    say("a short name that two groups have grants nothing")
    for unit, member in [("groups", "alice"), ("elsewhere", "carol")]:
        directory.add(
            f"cn=hr,ou={unit},{BASE}", "objectClass: groupOfNames", f"member: {directory.user(member)}"
        )
    cluster.run("acl", "create", "--principal", "Group:hr", "--operation", "read", "--topic", "staff")
    check(not explain("carol", "staff")[1], explain("carol", "staff"))
    cluster.run(
        "acl",
        "create",
        "--principal",
        f"Group:{directory.group('hr')}",
        "--operation",
        "read",
        "--topic",
        "staff",
    )
    check(explain("alice", "staff")[1] and not explain("carol", "staff")[1], explain("alice", "staff"))
    for _ in range(5):
        plain_login("bob", "wrong")
    check((ROOT / "directory.log").read_text().count("err=49") == 3, "a wrong password was tried repeatedly")

check("payments" in signed_in(cluster, "alice", PASSWORD, "topics"), "the console shows alice no topic")

for reader in [*removed, *disabled, *others, administrator]:
    reader.keeps_reading(ticker)
say("removing alice from a nested group, and disabling dave")
directory.modify(directory.group("team (a)"), "delete", "member", directory.user("alice"))
directory.disable("dave")
lose_access(ticker, [*removed, *disabled])
check(
    explain("dave")[1:] == (False, "the user's account in the directory is disabled or has expired"),
    explain("dave"),
)
for reader in others:
    reader.keeps_reading(ticker)

if IS_SAMBA:
    connection = PlainConnection(cluster, "alice", PASSWORD)
    directory.set_password(directory.user("alice"), "An0ther password")
    explain("alice")
    check(connection.login == "accepted" and not connection.is_open(), "a connection outlives its password")
    check(plain_login("alice", "An0ther password") == "accepted", "the new password is refused")
    directory.set_password(directory.user("alice"), PASSWORD)

say("stopping the directory")
directory.stop()
check(plain_login("carol", "another") == "unavailable", "a new password was judged without the directory")
check_configuration(expect=1)
others[0].keeps_reading(ticker)
lose_access(ticker, [*others])
check(metric(cluster, 0, "aquifer_directory_available") == 0, "the metric hides the outage")
cluster.until_condition("directory-unavailable")
for reader in [administrator, rdkafka("admin", "SCRAM-SHA-256", "local")]:
    reader.keeps_reading(ticker)
directory.start()
for reader in others:
    reader.keeps_reading(ticker)
check(not any(reader.newest() for reader in denied), "a member of a denied group has read records")
until(lambda: plain_login("alice", PASSWORD) == "accepted", "a login after the outage")
cluster.until_condition("directory-unavailable", holds=False)
run("ldapdelete", *directory.login(), directory.user("alice"))
# This makes the broker notice the deletion while it still remembers the password.
explain("alice")
check(plain_login("alice", PASSWORD) == "refused", "a deleted account has logged in")
if IS_SAMBA:
    directory.set_password(directory.user("Administrator"), "An0ther password")
    cluster.until_condition("directory-degraded")
finish()
