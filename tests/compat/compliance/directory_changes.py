"""Routine changes and faults of OpenLDAP. The arguments select scenarios; by default, all of them run.

`acl explain` makes the broker read a user immediately. A scenario that needs a timer of the broker yields
the seconds to wait, so that all such scenarios wait together.
"""

import sys
import time
from collections.abc import Callable, Iterator

from common import CA, CERTS, ROOT, TlsCluster, aquifer, check, clusters, finish, free_port, run, say, until
from directories import BASE, PASSWORD, Connection, OpenLdap, PlainConnection, encoded

SERVICE, PEOPLE = f"cn=service,{BASE}", f"ou=people,{BASE}"
LOCAL_USERS = "PlainLoginModule required user_app=local user_job=local;"
PAST = ["modifyTimestamp: 20200101000000Z"]
CONFIGURATION = [
    f"ppolicy_default cn=policy,{BASE}",
    "index objectClass,cn,uid,uidNumber,gidNumber,member,memberUid eq",
    "limits users size.soft=500 size.hard=500 size.pr=100 size.prtotal=unlimited",
    "access to filter=(description=hidden) by * none",
    "access to * by * read",
]


def entry(dn: str, kind: str, *lines: str) -> str:
    return "\n".join([f"dn: {dn}", f"objectClass: {kind}", *lines, *PAST, "", ""])


def user(name: str) -> str:
    lines = [f"cn: {name}", f"sn: {name}", f"mail: {name}@example.org", "pwdChangedTime: 20200101000000Z"]
    return entry(f"uid={name},{PEOPLE}", "inetOrgPerson", *lines, encoded("userPassword", PASSWORD.encode()))


def group(name: str, *members: str, kind: str = "groupOfNames", unit: str = "groups") -> str:
    attribute = "uniqueMember" if kind == "groupOfUniqueNames" else "member"
    return entry(f"cn={name},ou={unit},{BASE}", kind, *(f"{attribute}: uid={it},{PEOPLE}" for it in members))


POLICY = ["objectClass: pwdPolicy", "pwdAttribute: userPassword", "pwdLockout: TRUE", "pwdMaxFailure: 3"]
EMPTY = "".join(
    [
        entry(BASE, "domain"),
        entry(f"cn=policy,{BASE}", "device", *POLICY),
        entry(SERVICE, "person", "sn: service", "userPassword: service"),
        *(entry(f"ou={unit},{BASE}", "organizationalUnit") for unit in ["people", "groups", "former"]),
    ]
)
USUAL = EMPTY + "".join(map(user, ["ann", "bob", "eve", "boss", "app"])) + group("staff", "ann", "bob", "eve")


class Site(TlsCluster):
    """One broker, and one server for each content. The users app and job have the local password `local`."""

    def __init__(self, *contents: str, more: dict[str, object] | None = None, limit: str = "") -> None:
        name = f"site-{time.monotonic_ns()}"
        self.servers = [
            OpenLdap(f"{name}-ldap{at}", limit, *CONFIGURATION, entries=it) for at, it in enumerate(contents)
        ]
        self.ldap = self.servers[0]
        options: dict[str, object] = {
            "ldap.url": ",".join(server.url for server in self.servers),
            "ldap.bind.dn": SERVICE,
            "ldap.bind.password": "service",
            "ldap.user.base.dn": PEOPLE,
            "ldap.group.base.dn": BASE,
            "ldap.ssl.truststore.location": CA,
            "ldap.cache.max.age.ms": 30_000,
            "listener.name.sasl_ssl.plain.sasl.jaas.config": LOCAL_USERS,
            "sasl.enabled.mechanisms": "PLAIN,SCRAM-SHA-256",
            "listener.name.ssl.ssl.client.auth": "required",
            "ssl.principal.mapping.rules": "RULE:^CN=(.*)$/$1/",
            "super.users": "User:ANONYMOUS;User:boss",
            "wal.size": "64MiB",
        }
        self.certificate_port = free_port()
        super().__init__("SASL_SSL", 1, options | (more or {}), name)
        self.wait()

    def listeners(self, index: int) -> str:
        return f"{super().listeners(index)},SSL://localhost:{self.certificate_port}"

    def expect(self, result: str, name: str, password: str = PASSWORD) -> PlainConnection:
        connection = PlainConnection(self, name, password)
        check(connection.login == result, name, "with", password, "is", connection.login, "but not", result)
        return connection

    def accepts_certificate(self, name: str) -> bool:
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", "client.key"]
        issuer = ["-CA", CA, "-CAkey", CERTS / "ca.key", "-addext", "basicConstraints=CA:FALSE"]
        run("openssl", "req", *key, *issuer, "-subj", f"/CN={name}", "-out", "client.pem")
        return Connection(self.certificate_port, (ROOT / "client.pem", ROOT / "client.key")).is_open()

    def explain(self, name: str) -> str:
        return self.run("acl", "explain", "--user", name, "--topic", "t", expect=None)

    def grant(self, principal: str) -> str:
        return self.run("acl", "create", "--principal", principal, "--operation", "read", "--topic", "t")

    def check_configuration(self, *options: str, expect: int = 0) -> str:
        return aquifer(
            "check", "--config", self.commands[0][-1], *(f"--set={it}" for it in options), expect=expect
        )

    def failed_binds(self) -> int:
        return sum((ROOT / f"{server.name}.log").read_text().count("err=49") for server in self.servers)


def contains(text: str, *parts: str) -> None:
    check(all(part in text for part in parts), parts, "is not in", text)


def an_outage_does_not_enable_a_super_user() -> Iterator[float]:
    site = Site(USUAL)
    check(site.accepts_certificate("boss"), "the super user is refused")
    site.ldap.disable("boss")
    site.explain("boss")
    site.ldap.stop()
    yield 32
    check(not site.accepts_certificate("boss"), "the outage has enabled a disabled super user")


def the_service_password_rotates_without_a_failed_bind() -> Iterator[float]:
    (file := ROOT / "rotating").write_text("service\n")
    site = Site(USUAL, more={"ldap.bind.password": "", "ldap.bind.password.file": file})
    site.expect("accepted", "ann")
    site.ldap.set_password(SERVICE, "rotated")
    yield 12
    site.until_condition("directory-degraded")
    site.expect("accepted", "bob")
    site.ldap.stop()
    site.ldap.start()
    site.expect("unavailable", "eve")
    file.write_text("rotated\n")
    yield 12
    until(lambda: PlainConnection(site, "eve").login == "accepted", "the new password to apply", 30)
    site.until_condition("directory-degraded", holds=False)
    check(site.failed_binds() == 0, "the broker has tried the old password")


def a_mistyped_file_leaves_the_working_password_in_use() -> Iterator[float]:
    (file := ROOT / "mistyped").write_text("service")
    site = Site(USUAL, more={"ldap.bind.password": "", "ldap.bind.password.file": file})
    site.expect("accepted", "ann")
    file.write_text("typo")
    yield 19
    site.until_condition("directory-degraded")
    site.ldap.stop()
    site.ldap.start()
    until(lambda: PlainConnection(site, "bob").login == "accepted", "the working password to apply", 30)
    check(site.failed_binds() == 1, "the file was tried", site.failed_binds(), "times")


def an_unlocked_service_account_is_used_again() -> Iterator[float]:
    site = Site(USUAL.replace("sn: service", "sn: service\npwdAccountLockedTime: 000001010000Z"))
    site.expect("unavailable", "ann")
    site.ldap.modify(SERVICE, "delete", "pwdAccountLockedTime", "000001010000Z")
    yield 2
    until(lambda: PlainConnection(site, "ann").login == "accepted", "the unlock to apply", 10)


def an_expired_password_is_not_remembered_as_wrong() -> Iterator[float]:
    site = Site(USUAL.replace("pwdMaxFailure: 3", "pwdMaxAge: 86400"))
    site.expect("refused", "ann")
    site.ldap.modify(f"cn=policy,{BASE}", "delete", "pwdMaxAge", "86400")
    yield 16
    site.expect("accepted", "ann")


def an_account_starts_on_every_server() -> Iterator[float]:
    start = time.strftime("%Y%m%d%H%M%SZ", time.gmtime(time.time() + 10))
    site = Site(*[USUAL.replace("sn: ann", f"sn: ann\npwdStartTime: {start}")] * 2)
    site.explain("ann")
    site.ldap.stop()
    yield 11
    site.expect("accepted", "ann")


def a_refused_login_is_not_undone_by_a_replica() -> None:
    site = Site(USUAL, USUAL)
    site.explain("bob")
    site.ldap.disable("ann")
    run("ldapdelete", *site.ldap.login(), site.ldap.user("bob"))
    site.ldap.set_password(site.ldap.user("eve"), "new")
    for result in ["refused", "unavailable"]:
        for name in ["ann", "BOB", "eve"]:
            site.expect(result, name)
        site.ldap.stop()


def the_same_password_can_be_set_again() -> None:
    site = Site(USUAL.replace("pwdMaxFailure: 3", "pwdMaxFailure: 10"))
    site.expect("accepted", "ann")
    site.ldap.set_password(site.ldap.user("ann"), PASSWORD)
    site.explain("ann")
    for result, password in [("refused", "a"), ("refused", "b"), ("accepted", PASSWORD)]:
        site.expect(result, "ann", password)


def a_restricted_directory_works_and_is_reported() -> None:
    others = "".join(entry(f"cn=d{number},ou=former,{BASE}", "device") for number in range(100))
    limit = f'limits dn.exact="{SERVICE}" size.unchecked=50\n'
    limit += "access to attrs=pwdChangedTime,modifyTimestamp by * none"
    site = Site(USUAL + others, more={"ldap.user.name.attribute": "sn"}, limit=limit)
    site.expect("accepted", "job", "local")
    contains(site.check_configuration(), "disabled accounts outside", "ppolicy", "modifyTimestamp")


def the_truststore_is_reloaded() -> Iterator[float]:
    aquifer("certs", "--dir", ROOT / "other", "--host", "localhost")
    site = Site(USUAL, more={"ldap.ssl.truststore.location": ROOT / "other/ca.pem"})
    site.expect("unavailable", "ann")
    (ROOT / "other/ca.pem").write_text(CA.read_text())
    yield 15
    until(lambda: PlainConnection(site, "ann").login == "accepted", "the new CA to apply", 30)


def a_wrong_service_password_is_tried_once() -> None:
    site = Site(USUAL, USUAL, more={"ldap.bind.password": "old"})
    site.expect("unavailable", "ann")
    report = site.check_configuration(expect=1)
    check(report.count("check ldap.bind.dn") == 1 and "rc=" not in report, report)
    check(site.failed_binds() == 2, "the broker and the check have caused", site.failed_binds(), "failures")
    site.until_condition("directory-unavailable")
    contains(site.run("cluster", "status", expect=None), "the service account")


def a_new_password_closes_only_the_connections_of_the_old_one() -> None:
    site = Site(USUAL, USUAL)
    old, local = site.expect("accepted", "ann"), site.expect("accepted", "app", "local")
    for name in ["ann", "app"]:
        site.ldap.set_password(site.ldap.user(name), "new")
    new = site.expect("accepted", "ann", "new")
    site.explain("app")
    check([it.is_open() for it in (old, new, local)] == [False, True, True], "the wrong connections are open")
    for name in ["ann", "ANN", "ann"]:
        site.expect("refused", name)
    check(site.failed_binds() == 1, "the old password was tried", site.failed_binds(), "times")


def a_rejection_ends_with_an_unlock_or_a_new_password() -> None:
    site = Site(USUAL)
    for password in ["next", "b", "c", PASSWORD]:
        site.expect("refused", "ann", password)
    unlock = f"dn: {site.ldap.user('ann')}\nchangetype: modify\ndelete: pwdAccountLockedTime\n"
    run("ldapmodify", *site.ldap.login(), text=unlock)
    site.expect("accepted", "ann")
    site.ldap.set_password(site.ldap.user("ann"), "next")
    site.expect("accepted", "ann", "next")


def a_leaver_stays_refused() -> None:
    site = Site(USUAL)
    site.ldap.disable("app")
    run("ldapmodrdn", *site.ldap.login(), "-s", f"ou=former,{BASE}", site.ldap.user("app"), "uid=app")
    site.expect("refused", "app", "local")
    run("ldapdelete", *site.ldap.login(), f"uid=app,ou=former,{BASE}")
    contains(site.explain("app"), "was deleted")
    site.expect("refused", "app", "local")
    site.expect("accepted", "job", "local")


def options_limit_who_logs_in() -> None:
    limits: dict[str, object] = {
        "ldap.account.required": "true",
        "ldap.local.users": "User:bob;User:tool",
        "ldap.login.filter": "(!(sn=eve))",
    }
    site = Site(USUAL, more=limits)
    for name, password in [("job", "local"), ("bob", PASSWORD), ("eve", PASSWORD)]:
        site.expect("refused", name, password)
    contains(site.explain("eve"), "ldap.login.filter")
    contains(site.explain("job"), "has no account")
    contains(site.grant("User:job"), "has no account")
    check(site.accepts_certificate("tool") and not site.accepts_certificate("BOB"), "ldap.local.users")
    connection = site.expect("accepted", "ann")
    site.ldap.modify(site.ldap.user("ann"), "replace", "sn", "eve")
    site.explain("ann")
    check(not connection.is_open(), "the filter does not apply to an open connection")
    contains(site.check_configuration("ldap.login.filter=(sn=none)"), "matches no account")


def another_spelling_is_not_the_super_user() -> None:
    site = Site(USUAL)
    check(site.accepts_certificate("ANN") and not site.accepts_certificate("BOSS"), "BOSS has become boss")


def unreadable_groups_are_an_outage() -> None:
    site = Site(USUAL)
    site.ldap.modify(site.ldap.group("staff"), "add", "description", "hidden")
    site.expect("unavailable", "ann")
    contains(site.explain("ann"), "found no group")


def an_empty_replica_is_skipped_and_reported() -> None:
    site = Site(EMPTY, entry(BASE, "domain"), USUAL)
    site.expect("accepted", "ann")
    site.until_condition("directory-degraded")
    contains(site.check_configuration(f"ldap.url={site.servers[2].url},{site.ldap.url}"), "found no user")


def a_replica_that_lags_restores_no_access() -> None:
    site = Site(*[USUAL + group("busy", "bob").replace("2020", "2099")] * 2)
    site.explain("bob")
    site.ldap.disable("ann")
    site.ldap.modify(site.ldap.group("staff"), "delete", "member", site.ldap.user("bob"))
    site.ldap.set_password(site.ldap.user("eve"), "new")
    for name in ["ann", "bob", "eve"]:
        site.explain(name)
    site.ldap.stop()
    site.expect("accepted", "boss")
    site.expect("unavailable", "eve")
    for name in ["ann", "bob"]:
        contains(site.explain(name), "is outdated")


def groups_match_in_every_form() -> None:
    groups = group("a\\, b", "ann") + group("members", "ann", kind="groupOfMembers")
    groups += group("unique", "ann", kind="groupOfUniqueNames") + group("ΠΕΛΆΤΕΣ", "bob")
    groups += entry(f"cn=posix,{BASE}", "posixGroup", "gidNumber: 1", "memberUid: ann")
    site = Site(USUAL + groups, more={"ldap.user.name.attribute": "mail"})
    created = site.grant(f"Group:CN=A\\2C B, OU=groups, {BASE}")
    printed = f"Group:cn=a\\, b,ou=groups,{BASE}"
    contains(
        site.explain("ann@example.org"), "allowed", printed, "Group:members", "Group:unique", "Group:posix"
    )
    check("warning" not in created, created)
    site.grant("Group:Πελάτες")
    contains(site.explain("bob@example.org"), "allowed")


def principals_that_cannot_match_are_reported() -> None:
    site = Site(USUAL + group("staff", "eve", unit="former"))
    site.create_user("bob", "local")
    for name in ["typo", site.ldap.group("typo"), "cn=a,,", PEOPLE]:
        contains(site.grant(f"Group:{name}"), "matches no group")
    contains(site.grant("Group:staff"), "grants nothing", site.ldap.group("staff"))
    contains(site.grant("User:ANN"), "User:ann")
    contains(site.grant("User:bob"), "both a SCRAM user")
    contains(site.check_configuration("super.users=Group:typo;User:ANN"), "matches no group", "User:ann")
    contains(site.grant("Group:*"), "groups have no wildcard")
    site.expect("accepted", "ann")
    until(
        lambda: any("have the same name" in it.read_text() for it in ROOT.glob(f"{site.name}*.log")),
        "a warning",
    )


def many_groups_are_read_in_pages() -> None:
    site = Site(USUAL + "".join(group(f"g{number}", "bob") for number in range(520)))
    check(site.explain("bob").count("Group:g") == 520, site.explain("bob"))


def a_lookup_needs_only_the_default_indexes() -> None:
    # With this limit, the server refuses a search for which the indexes leave too many candidates.
    limit = f'limits dn.exact="{SERVICE}" size.unchecked=50'
    site = Site(USUAL + "".join(group(f"g{number}", "bob") for number in range(100)), limit=limit)
    site.expect("accepted", "ann")


SCENARIOS: list[Callable[[], Iterator[float] | None]] = [
    an_outage_does_not_enable_a_super_user,
    the_service_password_rotates_without_a_failed_bind,
    the_truststore_is_reloaded,
    a_mistyped_file_leaves_the_working_password_in_use,
    an_unlocked_service_account_is_used_again,
    an_expired_password_is_not_remembered_as_wrong,
    an_account_starts_on_every_server,
    a_refused_login_is_not_undone_by_a_replica,
    the_same_password_can_be_set_again,
    a_restricted_directory_works_and_is_reported,
    a_wrong_service_password_is_tried_once,
    a_new_password_closes_only_the_connections_of_the_old_one,
    a_rejection_ends_with_an_unlock_or_a_new_password,
    a_leaver_stays_refused,
    options_limit_who_logs_in,
    another_spelling_is_not_the_super_user,
    unreadable_groups_are_an_outage,
    an_empty_replica_is_skipped_and_reported,
    a_replica_that_lags_restores_no_access,
    groups_match_in_every_form,
    principals_that_cannot_match_are_reported,
    many_groups_are_read_in_pages,
    a_lookup_needs_only_the_default_indexes,
]
aquifer("certs", "--dir", CERTS, "--host", "localhost,127.0.0.1")
waiting: dict[Iterator[float], float] = {}


def resume() -> None:
    for steps, due in list(waiting.items()):
        if due <= time.monotonic():
            del waiting[steps]
            if seconds := next(steps, None):
                waiting[steps] = time.monotonic() + seconds


for scenario in SCENARIOS:
    resume()
    if scenario.__name__ in (sys.argv[1:] or [scenario.__name__]):
        say(scenario.__name__)
        first = len(clusters.PROCESSES)
        if steps := scenario():
            waiting[steps] = next(steps) + time.monotonic()
        else:
            for process in clusters.PROCESSES[first:]:
                process.kill()
while waiting:
    time.sleep(0.1)
    resume()
finish()
