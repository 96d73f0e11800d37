"""A standby follows the SCRAM users of an Aquifer primary, with only the documented permissions."""

import json
from pathlib import Path

from confluent_kafka import Consumer, TopicPartition

from clusters import ROOT, Aquifer, aquifer, check, finish, say, until, write_properties
from logs import produce

MECHANISMS = ["SCRAM-SHA-256", "SCRAM-SHA-512"]
AUDIT = ROOT / "audit.json"
OF_PRIMARY: dict[str, object] = {
    "super.users": "User:ANONYMOUS",
    "allow.everyone.if.no.acl.found": "false",
    "admin.remote.access": "authorized",
    "audit.log": AUDIT,
}
OF_STANDBY: dict[str, object] = {
    "super.users": "User:ANONYMOUS;User:local",
    "sasl.enabled.mechanisms": ",".join(MECHANISMS),
    "delegation.token.secret.key": "a secret of the standby for its tokens",
}
primary, standby = Aquifer("primary", more=OF_PRIMARY), Aquifer("standby", more=OF_STANDBY)


def set_password(user: str, password: str) -> None:
    primary.run("user", "create", user, "--password-file", "-", text=password)


def grant(operations: str, *resource: str, user: str = "link") -> None:
    primary.run("acl", "create", "--principal", f"User:{user}", "--operation", operations, *resource)


def logins(user: str, password: str) -> list[str]:
    """The mechanisms with which the standby accepts the password."""

    def accepts(mechanism: str) -> bool:
        path = standby.login(user, password)
        path.write_text(path.read_text().replace(MECHANISMS[0], mechanism))
        return aquifer("topic", "list", "--command-config", path, "--format=json", expect=None)[0] == "["

    return list(filter(accepts, MECHANISMS))


def tokens() -> str:
    return aquifer("token", "list", "--command-config", standby.login("local", "here"))


def check_link(path: Path, expect: int = 0) -> str:
    return aquifer("link", "check", "--standby", "--source-config", path, expect=expect)


def exports() -> tuple[int, int]:
    """The exports in the primary's audit log and in its log."""
    actions = [json.loads(line).get("action") for line in AUDIT.read_text().splitlines()]
    return actions.count("export"), (ROOT / "primary-0.log").read_text().count("/v1/users/export")


primary.wait()
standby.wait()
for name in ["link", "ann", "bob", "shared"]:
    set_password(name, "first")
standby.create_user("local", "here")
# The same inventory gives both clusters the same password, but with different salts.
standby.create_user("shared", "first")
standby.create_user("bob", "first")
standby.run("topic", "create", "own")
primary.run("topic", "create", "orders")
produce(primary, "orders", range(10))
reader = Consumer({"bootstrap.servers": primary.bootstrap, "group.id": "billing"})
reader.commit(offsets=[TopicPartition("orders", 0, 7)], asynchronous=False)
reader.close()
grant("read,describe-configs", "--topic", "*")
grant("describe,describe-configs", "--group", "*", "--cluster")
config = primary.login("link", "first", ROOT / "links/old.properties")

anonymous = write_properties(ROOT / "anonymous", {"bootstrap.servers": standby.bootstrap})
check("does not permit their export" in (text := check_link(anonymous)), text)

say("without Alter")
standby.link("create", "--standby", expect=None)
check("4 SCRAM user(s), because the link's user needs the Alter" in (text := check_link(config, 3)), text)
until(lambda: "to read SCRAM keys" in str(standby.status()["problems"]), standby.status)
check("ann" not in standby.run("user", "list"), "keys were exported without the permission")

say("the first copy")
grant("alter", "--cluster")
text = check_link(config)
check("4 SCRAM user(s)\n\nNot copied" in text and "Warnings: none" in text, text)
until(lambda: "aquifer user delete`: local" in str(standby.status()["notices"]), standby.status)
check(logins("ann", "first") == MECHANISMS, "a copied user cannot log in")
check(logins("local", "here"), "the local user has changed")
until(lambda: "orders" in standby.run("group", "describe", "billing", expect=None), "the position")
check(not standby.status()["problems"], standby.status())

say("after a rehearsal")
standby.link("delete", "--force", "--yes")
standby.run("topic", "delete", "orders", "--yes")
check("passwords here too: ann, bob" in (text := standby.link("create", "--standby")), text)
until(lambda: "aquifer user delete`: local" in str(standby.status().get("notices")), standby.status)
aquifer("token", "create", "--command-config", standby.login("bob", "first"))
check("bob" in tokens(), "the token is not listed")
set_password("ann", "second")
set_password("shared", "second")
primary.run("user", "delete", "bob", "--yes")
grant("describe", "--cluster", user="auditor")
until(lambda: "bob" not in standby.run("user", "list"), "the deletion")
check("bob" not in tokens(), "the deleted user's token remains")
check(logins("ann", "second") == MECHANISMS and not logins("ann", "first"), "the password has not changed")
check(logins("shared", "second") and not logins("shared", "first"), "a revoked password works")
until(lambda: "auditor" in standby.run("acl", "list"), standby.status, 40)

say("a round without a change on the primary")
before = exports()
standby.run("user", "delete", "local", "--yes")
standby.run("user", "create", "shared", "--password-file", "-", text="first")
until(lambda: not standby.status()["notices"] and not logins("shared", "first"), standby.status)
check(exports() == before and all(before), "the exports went from", before, "to", exports())

say("the failover")
standby.link("failover", "--force", "--yes")
set_password("ann", "third")
# The link raises a deleted fence again in its next round.
for _ in range(2):
    until(lambda: "User:*" in primary.run("acl", "list"), "the fence")
    primary.run("acl", "delete", "--principal", "User:*", "--topic", "orders", "--deny", "--yes")
check(logins("ann", "second") == MECHANISMS and exports() == before, "the users still follow")
check(not any("stored_key" in log.read_text() for log in [AUDIT, *ROOT.glob("*.log")]), "a log has keys")
finish()
