"""Who may create and read a table, which configs are refused, and the lines that `table status` prints."""

import json
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Callable

from pyiceberg.exceptions import ForbiddenError, NoSuchTableError, OAuthError, UnauthorizedError

from lake import ROOT, Directory, SecuredLake, aquifer, check, clusters, free_port, spawn, until


def raises(error: type[Exception], action: Callable[[], object]) -> None:
    try:
        action()
    except error:
        return
    check(False, action, "did not raise", error)


def status_of(url: str, token: str, method: str = "GET") -> int:
    request = urllib.request.Request(url, headers={"Authorization": f"Bearer {token}"}, method=method)
    try:
        with urllib.request.urlopen(request, timeout=60) as response:
            return int(response.status)
    except urllib.error.HTTPError as error:
        return error.code


def logins_and_acls() -> None:
    ann = lake.catalog(credential="ann:ann-secret")
    check(ann.list_namespaces() == [("topics",)] and ann.list_tables("topics") == [("topics", "Sales")])
    check(ann.load_table("topics.sales").scan().to_arrow()["value"].to_pylist() == ["sold"])
    for name in ["salaries", "absent"]:
        raises(ForbiddenError, lambda name=name: ann.load_table(("topics", name)))  # type: ignore[misc]
    raises(NoSuchTableError, lambda: lake.catalog(credential="link:link-secret").load_table("topics.absent"))
    raises(OAuthError, lambda: lake.catalog(credential="ann:wrong"))
    raises(UnauthorizedError, lake.catalog)

    login = b"grant_type=client_credentials&client_id=ann&client_secret=ann-secret"
    with urllib.request.urlopen(f"{lake.catalog_url(0)}/v1/oauth/tokens", login, 60) as response:
        token = json.load(response)["access_token"]
    table = f"{lake.catalog_url(2)}/v1/namespaces/topics/tables/Sales"
    check(status_of(table, token) == 200 and status_of(table, token[:-4] + "AAAA") == 401, "another broker")
    check([status_of(table, token, method) for method in ["POST", "DELETE"]] == [403, 403], "a write")
    lake.run("acl", "delete", "--principal", "User:ann", "--operation", "read", "--topic", "Sales", "--yes")
    until(lambda: status_of(table, token) == 403, "the loss of the permission")


def enabling_needs_read_permission() -> None:
    lake.run("topic", "create", "secrets")
    lake.run("acl", "create", "--principal", "User:ann", "--operation", "alter-configs", "--topic", "secrets")
    as_ann = ["--command-config", lake.login("ann", "ann-secret")]
    alter = ["config", "alter", "topic", "secrets", *as_ann, "--set"]
    until(lambda: "aquifer:" not in aquifer(*alter, "retention.ms=1000", expect=None), "the ACL")
    refusal = aquifer(*alter, "table.enable=true", expect=1)
    check("Read" in refusal, refusal)
    lake.run("config", "alter", "topic", "secrets", "--set", "table.enable=true")
    check("Read" in aquifer(*alter, "table.value.format=bytes", expect=1), "the columns have changed")
    aquifer("table", "drop", "salaries", "--yes", *as_ann, expect=1)
    check("salaries" not in aquifer("table", "status", *as_ann, expect=None), "a hidden topic is listed")


def refused_configs() -> None:
    for configs, reason in {
        "table.value.format=json": "requires table.columns",
        "table.columns=id long": "requires table.value.format",
        "table.value.format=json;table.columns=id integr": "integr",
        "table.value.format=json;table.columns=`a.b` int, a_b int": "declared twice",
        "table.enable=true;table.value.format=registry": "console.schema.registry.url",
        "table.enable=true;erase.max.delay.ms=3600000": "erasure deadline",
    }.items():
        output = lake.run(
            "topic", "create", "bad", *(f"--config={it}" for it in configs.split(";")), expect=1
        )
        check(reason in output, configs, output)
    output = lake.run("config", "alter", "topic", "salaries", "--set", "erase.max.delay.ms=3600000", expect=1)
    check("erasure deadline" in output, output)


def doctor_and_deletion() -> None:
    config = lake.directory(0) / "aquifer.properties"
    report = aquifer("doctor", "--config", config, expect=None)
    check("warehouse passed the write and read test" in report, report)
    lake.create("old")
    lake.until_rows("old", 0)
    check("the table of 'old' stays" in lake.run("topic", "delete", "old", "--yes"), "no warning")
    until(lambda: "stopped (topic deleted)" in lake.run("table", "status"), "the list")


def quickstart() -> None:
    address = f"127.0.0.1:{free_port()}"
    ports = ["--listen", address, "--set", f"http.listen=127.0.0.1:{free_port()}"]
    spawn("quickstart", [clusters.AQUIFER, "quickstart", "--dir", str(ROOT / "quickstart"), *ports])
    until(lambda: "table status greetings" in (ROOT / "quickstart.log").read_text(), "the advice")
    aquifer("topic", "create", "greetings", "-b", address)
    aquifer("produce", "greetings", "-b", address, text="hello\n")
    aquifer("config", "alter", "topic", "greetings", "--set", "table.enable=true", "-b", address)
    until(lambda: "current" in aquifer("table", "status", "greetings", "-b", address), "the table")
    lines = aquifer("table", "status", "greetings", "-b", address).split("# PyIceberg")[1]
    check("hello" in subprocess.check_output([sys.executable, "-c", lines], text=True), lines)


secured = {"super.users": "User:link;User:ANONYMOUS", "allow.everyone.if.no.acl.found": "false"}
lake = SecuredLake(Directory(), 3, dict(secured))
for user in ["link", "ann"]:
    lake.create_user(user, f"{user}-secret")
for topic in ["Sales", "salaries"]:
    lake.create(topic)
    lake.write(topic, [b"sold"])
    lake.until_rows(topic, 1)
lake.run("acl", "create", "--principal", "User:ann", "--operation", "read", "--topic", "Sales")
clusters.run_cases(
    logins_and_acls, enabling_needs_read_permission, refused_configs, doctor_and_deletion, quickstart
)
