"""Tests of the collection's decisions that need no host. PYTHONPATH must name the collection's directory."""

import os
import socket
import ssl
import subprocess
import tempfile
import threading
import unittest
from collections import UserString
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any
from unittest.mock import Mock, patch

import plugins
import yaml
from plugins.action.check_names import unknown
from plugins.action.check_values import Values, spellings
from plugins.filter.inventory import internal_endpoints, property_value
from plugins.filter.summary import console, status
from plugins.module_utils import (
    certificates,
    change,
    conditions,
    files,
    reload,
    restart,
    settings,
    tls,
    trial,
)
from plugins.module_utils.files import CONFIG, SECRETS
from plugins.module_utils.system import NodeError
from plugins.modules.node import CONCURRENT, converge, reload_turn, turn

Found = tuple[str, int | None]


def report(*found: Found) -> dict[str, Any]:
    return {"conditions": [{"condition": name, "node": node, "message": ""} for name, node in found]}


class AddedConditions(unittest.TestCase):
    """Node 1 has been restarted."""

    def check(self, before: Sequence[Found] | None, now: Sequence[Found], expected: Sequence[Found]) -> None:
        added = conditions.added(None if before is None else report(*before), report(*now), [1])
        self.assertEqual(added, report(*expected)["conditions"])

    def test_the_failure_of_another_node_does_not_excuse_the_restarted_one(self) -> None:
        own, other = ("directory-unavailable", 1), ("directory-unavailable", 2)
        self.check([other], [own, other], [own])

    def test_nodes_with_the_old_password_do_not_block_the_new_one(self) -> None:
        overdue = ("restore-point-overdue", None)
        self.check([], [("store-unavailable", 2), overdue], [])
        self.check([], [("store-rejected", 2), overdue], [])
        self.check(None, [("store-unavailable", 2), overdue], [])
        self.check([], [overdue], [overdue])

    def test_a_condition_that_moves_or_changes_its_name_is_not_new(self) -> None:
        self.check(
            [("link-stopped", 2), ("node-unreachable", 3)], [("link-stopped", 1), ("node-down", 3)], []
        )
        self.check([("node-down", 3)], [("node-down", 2)], [("node-down", 2)])

    def test_after_an_earlier_release_the_other_nodes_are_not_judged(self) -> None:
        self.check(None, [("partitions-offline", None)], [("partitions-offline", None)])
        self.check(None, [("node-down", 3), ("store-unavailable", 1)], [("store-unavailable", 1)])

    def test_a_stopped_link_does_not_hide_another(self) -> None:
        old, new = ({"condition": "link-stopped", "node": 1, "message": link} for link in "ab")
        self.assertEqual(conditions.added({"conditions": [old]}, {"conditions": [old, new]}, [1]), [new])


class Order(unittest.TestCase):
    def test_brokers_restart_between_the_followers_and_the_leader(self) -> None:
        follower, broker, leader = (
            turn(Mock(options={"process.roles": roles}, unready=list, leads_quorum=Mock(return_value=leads)))
            for roles, leads in [("controller", False), ("broker", False), ("controller", True)]
        )
        self.assertTrue(follower < broker < leader)

    def test_reloads_take_turns_unless_the_quorum_is_lost(self) -> None:
        renewed, other = Mock(paths=[settings.NODE_KEYSTORE]), Mock(paths=[CONFIG])
        node = Mock(has_quorum=lambda: True)
        self.assertTrue(CONCURRENT < reload_turn(node, renewed) < reload_turn(node, other) < turn(Mock()))
        self.assertEqual(reload_turn(Mock(has_quorum=lambda: False), renewed), CONCURRENT)

    def test_a_node_that_became_ready_is_not_restarted_beside_others(self) -> None:
        rollout = restart.Rollout(1, [1], [1], [], None, [], 0, 0)._asdict()
        task = {"state": "started", "concurrent": True, "rollout": rollout, "program": None, "files": []}
        with patch("plugins.modules.node.Change", return_value=Mock(was_active=True, reasons=["wal.size"])):
            self.assertRaisesRegex(NodeError, "meanwhile", converge, task, check_mode=True)


class Obstacles(unittest.TestCase):
    """Node 2 of four is safe to stop, and node 1 was healthy after its restart."""

    def obstacles(self, found: Found, min_insync: int = 2, skipped: Sequence[str] = ()) -> str:
        node = Mock(options={"min.insync.replicas": min_insync}, unready=list, stop_obstacles=lambda _: [])
        node.report.return_value = report(found)
        last = report(found) if found[0] == "node-down" else report()
        rollout = restart.Rollout(2, [1, 2, 3, 4], [1, 2, 3, 4], [1], last, list(skipped), 0, 0)
        return " ".join(restart.obstacles(node, rollout))

    def test_a_late_condition_stops_the_run(self) -> None:
        self.assertIn("since the previous host", self.obstacles(("uploads-behind", 1)))
        self.assertEqual(self.obstacles(("uploads-behind", 1), skipped=["uploads-behind"]), "")

    def before_the_first_restart(self, found: Found, skipped: Sequence[str] = ()) -> str:
        node = Mock(options={}, unready=list, stop_obstacles=lambda _: [], report=lambda: report(found))
        rollout = restart.Rollout(2, [1, 2, 3], [1, 2, 3], [], None, list(skipped), 0, 0)
        return " ".join(restart.obstacles(node, rollout))

    def test_an_earlier_problem_does_not_block_its_remedy(self) -> None:
        self.assertEqual(self.before_the_first_restart(("restore-point-overdue", None)), "")

    def test_no_node_stops_that_would_reject_the_store_at_its_start(self) -> None:
        self.assertIn("would not start", self.before_the_first_restart(("store-mismatch", 1)))
        self.assertEqual(self.before_the_first_restart(("store-mismatch", 1), ["store-mismatch"]), "")

    def test_a_dead_broker_matters_only_if_writes_would_fail(self) -> None:
        self.assertEqual(self.obstacles(("node-down", 4)), "")
        self.assertIn("min.insync.replicas", self.obstacles(("node-down", 4), min_insync=3))


class RestartReasons(unittest.TestCase):
    def reasons(self, path: str, *texts: str) -> list[str]:
        old, new = (
            settings.read_at_start({CONFIG: None, path: files.new(path, it.encode())}) for it in texts
        )
        return settings.differences(old, new)

    def test_only_values_count(self) -> None:
        self.assertEqual(self.reasons(CONFIG, "a=1\nb=2\nc=\n", "# b=1\nb = 2\na=3\n"), ["a", "c"])

    def test_a_new_password_of_the_directory_needs_no_restart(self) -> None:
        self.assertEqual(self.reasons("/etc/aquifer/ldap-password", "old", "new"), [])

    def test_the_controllers_count_only_for_a_node_that_was_alone(self) -> None:
        one, two, three = (f"{settings.CONTROLLERS}={it}" for it in ["a:1", "a:1,b:1", "c:1,b:1,a:1"])
        self.assertEqual(self.reasons(CONFIG, two, three), [])
        self.assertEqual(self.reasons(CONFIG, one, three), [settings.CONTROLLERS])

    def test_hadoop_files_that_were_installed_by_hand_are_compared(self) -> None:
        with tempfile.TemporaryDirectory() as directory:
            site = Path(directory, "hadoop/core-site.xml")
            site.parent.mkdir()
            site.touch()
            config = files.new(CONFIG, f"store.hdfs.config.dir={site.parent}".encode())
            system = Mock(unit=lambda: {"ActiveState": "inactive", "UnitFileState": ""})
            with patch.multiple(change, CONFIG_DIR=directory, system=system):
                self.assertIn(str(site), change.Change({CONFIG: config}).running)

    def test_the_lines_of_a_secret_are_not_mistaken_for_names(self) -> None:
        self.assertEqual(self.reasons(SECRETS, 'KEY="a\\"\nb=\n"\nB="1"', 'KEY="a\\"\nc=\n"\nB="1"'), ["KEY"])


class Inventory(unittest.TestCase):
    def test_misspelt_names_are_told_from_the_variables_of_the_site(self) -> None:
        variables = dict.fromkeys(
            ["aquifer_acl", "aquifier_users", "aquifer_user", "aquifer_team", "users"], ""
        )
        found = unknown({**variables, "a": [{"b": "{{ aquifer_user }}"}]}, ["aquifer_acls", "aquifer_users"])
        expected = {"aquifer_acl": "aquifer_acls", "aquifier_users": "aquifer_users", "aquifer_team": None}
        self.assertEqual(dict(found), expected)

    def test_a_longer_name_is_no_spelling_mistake(self) -> None:
        self.assertEqual(
            dict(unknown({"aquifer_binary_url": ""}, ["aquifer_binary"])), {"aquifer_binary_url": None}
        )

    def test_a_value_from_the_vault_is_not_a_list_of_letters(self) -> None:
        values = [UserString("key"), ["a", 1, False], True, 5, "a\\b"]
        self.assertEqual(list(map(property_value, values)), ["key", "a,1,false", "true", "5", "a\\\\b"])

    def test_controllers_are_ordered_by_id(self) -> None:
        hosts = {"a": {"aquifer_node_id": "10"}, "b": {"aquifer_node_id": 9, "ansible_host": "2001:db8::1"}}
        self.assertEqual(internal_endpoints(hosts, hosts), ["[2001:db8::1]:9093", "a:9093"])


class AlteredValues(unittest.TestCase):
    def faults(self, text: str, templated: object = None) -> str:
        """Checks the first variable. `templated` is its value after templating."""
        path = Path(plugins.__path__[0], "../roles/aquifer/meta/argument_specs.yml")
        specification = yaml.safe_load(path.read_text())["argument_specs"]["inventory"]["options"]
        raw = yaml.safe_load(text)
        values = Values(raw, spellings(yaml.compose(text), ("all", "vars")), specification)
        name = next(iter(raw))
        return "\n".join(values.faults((name,), raw[name], templated or raw[name]))

    def test_a_secret_must_be_a_text_and_is_never_shown(self) -> None:
        for value in ["", "01234567", "342391", "yes", "1.10", "2027-01-08", "[342391]", "{a: 342391}"]:
            found = self.faults(f"aquifer_secret_options: {{store.journal.secret: {value} }}")
            self.assertRegex(found, "^store.journal.secret of aquifer_secret_options .*(quotes|no value)")
            self.assertNotRegex(found, "[0-9]")
        for value in ["'01234567'", "''", "1e3"]:
            self.assertEqual(self.faults(f"aquifer_secret_options: {{a: {value}}}"), "")

    def test_an_option_keeps_its_spelling(self) -> None:
        for value in [
            "",
            "010",
            "0x10",
            "1:30",
            "1.10",
            "no",
            "On",
            "2027-01-08",
            "{a: b}",
            "[a, 010]",
            "1_2",
        ]:
            self.assertIn(
                "broker.rack", self.faults(f"aquifer_host_options: {{broker.rack: {value} }}"), value
            )
        for value in ["8", "-1", "0", "0.5", "1_000_000", "true", "False", "'010'", "[a, 1]", "64MiB"]:
            self.assertEqual(self.faults(f"aquifer_options: {{a: {value}}}"), "", value)

    def test_yes_and_no_are_valid_for_every_boolean_option(self) -> None:
        manual = Path(__file__).parents[3] / "docs/reference/configuration.md"
        rows = [line.split("`")[1] for line in manual.read_text().splitlines() if "| true or false |" in line]
        self.assertIn("console.enable", rows)
        self.assertEqual(self.faults("aquifer_options:" + "".join(f"\n  {name}: no" for name in rows)), "")

    def test_the_other_variables_are_checked(self) -> None:
        for text, name in [
            ("aquifer_users: [{name: a, absent: yes}, {name: b, password: 1234}]", "password of entry 2"),
            ("aquifer_acls: [{operations: [Read], prefixed: on, topic: no}]", "topic of entry 1"),
            ("aquifer_ldap: {urls: [a], bind_dn: }", "bind_dn"),
            ("aquifer_files: [{dest: a, content: [realms]}]", "content"),
            ("aquifer_audit: {logins: yes, topics: [a, 1.10]}", "entry 2 of topics"),
            ("aquifer_node_id: 010", "aquifer_node_id"),
        ]:
            self.assertRegex(self.faults(text), f"^[^\n]*{name}[^\n]*$")

    def test_a_template_does_not_hide_an_altered_value(self) -> None:
        files = "aquifer_files: [{content: 'password={{ vault.link }}'}]\nvault: {link: %s}"
        for value in ["01234567", "", "off"]:
            self.assertIn("link of vault", self.faults(files % value, [{"content": "password=1"}]))
        self.assertEqual(self.faults(files % "1234", [{"content": "password=1234"}]), "")
        shared = "aquifer_options: '{{ shared }}'\nshared: {broker.rack: 010}"
        self.assertIn("broker.rack of shared", self.faults(shared, {"broker.rack": 8}))


class Renewals(unittest.TestCase):
    """A keystore is described by the names of its certificates. The CA of the site is `root`."""

    @classmethod
    def setUpClass(cls) -> None:
        directory = tempfile.TemporaryDirectory()
        cls.addClassCleanup(directory.cleanup)
        cls.addClassCleanup(os.chdir, os.getcwd())
        script = Path(__file__).resolve().with_name("site-ca")
        os.chdir(directory.name)
        own = "IP:127.0.0.1"
        for line in [f"old root {own}", f"new root {own}", f"foreign other {own}", "nameless root DNS:a"]:
            subprocess.run([script, *line.split()], check=True, capture_output=True)
        subprocess.run([script, "expired", "root", own, "0"], check=True, capture_output=True)
        Path("index").touch()
        Path("ca.cnf").write_text("[ca]\ndefault_ca=a\n[a]\ndatabase=index\ndefault_md=sha256\n")
        sign = "openssl ca -config ca.cnf -cert root-middle.pem -keyfile root-middle.key"
        revoke = f"{sign} -revoke old.pem && {sign} -gencrl -crldays 1 -out crl.pem"
        subprocess.run(revoke, shell=True, check=True, capture_output=True)

    def pem(self, names: str, key: bool = True) -> str:
        paths = [f"{name}.key" for name in names.split()[:key]] + [f"{name}.pem" for name in names.split()]
        return "".join(Path(path).read_text() for path in paths)

    def verdict(self, old: str, new: str, trusted: str = "root", skipped: str = "", crl: str = "") -> str:
        options = "listeners=SSL://127.0.0.1:1\nssl.keystore.location=/k\nssl.truststore.location=/t\n"
        texts = {CONFIG: options + "ssl.crl.location=/c", "/t": self.pem(trusted, key=False), "/c": ""}
        texts[certificates.CLUSTER_CA] = ""
        before = {**texts, "/k": self.pem(old)} if old else {CONFIG: ""}
        after = {**texts, "/k": self.pem(new), "/c": crl}
        old_files, new_files = (
            {k: files.new(k, v.encode()) for k, v in it.items()} for it in (before, after)
        )
        renewal = Mock(before=old_files, after=new_files, paths=["/k"], running={}, was_active=False)
        renewal.options = settings.options(new_files[CONFIG])
        try:
            return " ".join(certificates.Certificates(renewal, [skipped]).require_usable_files())
        except NodeError as error:
            return f"refused: {error}"

    def test_a_correct_renewal_passes(self) -> None:
        for old in ["", "old root-middle", "old root-middle root", "old", "expired root-middle"]:
            self.assertEqual(self.verdict(old, "new root-middle"), "", old)
            self.assertRegex(self.verdict(old, "new root-middle", trusted=""), "^warning.*cannot be verified")

    def test_a_faulty_certificate_is_refused_with_and_without_the_root_ca(self) -> None:
        for trusted in ["root", "root root-middle", ""]:
            for old in ["old root-middle", "expired root-middle"]:
                for new in ["new", "new root", "nameless root-middle", "foreign other-middle"]:
                    self.assertRegex(self.verdict(old, new, trusted), "^refused", (trusted, old, new))
            self.assertIn("not valid now", self.verdict("old root-middle", "expired root-middle", trusted))

    def test_the_first_certificate_is_checked(self) -> None:
        self.assertRegex(self.verdict("", "new"), "^refused")
        self.assertRegex(self.verdict("", "nameless root-middle", trusted=""), "^refused")

    def test_an_earlier_defect_is_only_a_warning(self) -> None:
        self.assertRegex(self.verdict("nameless root-middle", "nameless root-middle"), "^warning.*name")

    def test_the_ca_changes_through_the_truststore_or_with_the_override(self) -> None:
        old, new = "old root-middle", "foreign other-middle"
        self.assertEqual(self.verdict(old, new, trusted="root other"), "")
        self.assertRegex(self.verdict(old, new, skipped="certificate-authority"), "^warning")
        self.assertRegex(
            self.verdict(old, "nameless root-middle", skipped="certificate-authority"), "^refused"
        )
        self.assertEqual(self.verdict(old, "nameless", skipped="certificates"), "")

    def test_a_list_that_revokes_the_own_certificate_needs_a_renewal(self) -> None:
        old, crl = "old root-middle", Path("crl.pem").read_text()
        self.assertRegex(self.verdict(old, old, crl=crl), "(?s)^refused.*is revoked")
        self.assertEqual(self.verdict(old, "new root-middle", crl=crl), "")

    def test_a_listener_that_requires_client_certificates_is_inspected(self) -> None:
        Path("keystore").write_text(self.pem("nameless root-middle"))
        for version in [ssl.TLSVersion.TLSv1_2, ssl.TLSVersion.TLSv1_3]:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
            context.load_cert_chain("keystore")
            context.minimum_version = context.maximum_version = version
            context.verify_mode = ssl.CERT_REQUIRED
            with socket.create_server(("127.0.0.1", 0)) as port:
                thread = threading.Thread(target=self.serve, args=(port, context))
                thread.start()
                address = f"SSL://127.0.0.1:{port.getsockname()[1]}"
                options = {"listeners": address, "ssl.keystore.location": "keystore"}
                listener = certificates.listeners({**options, "ssl.truststore.location": "root.pem"})[0]
                seen = certificates.served(listener, certificates.reader({}))
                port.shutdown(socket.SHUT_RDWR)
                thread.join()
            assert seen
            self.assertEqual(seen.chain, tls.in_pem(self.pem("nameless root-middle")))
            self.assertEqual(list(seen.defects), ["lacks the advertised name"])
            self.assertEqual(seen.trusted_by(), {certificates.TRUSTSTORE})

    def serve(self, port: socket.socket, context: ssl.SSLContext) -> None:
        with suppress(OSError):
            while True:
                with port.accept()[0] as connection, suppress(OSError):
                    context.wrap_socket(connection, server_side=True).close()


class Reloads(unittest.TestCase):
    def outcome(self, found: Sequence[Found] = (), not_loaded: Sequence[str] = ()) -> tuple[str, bool]:
        """The error, and whether the files were restored, if the node keeps its previous certificate."""
        node = Mock(options={"node.id": "1"}, report=lambda: report(*found), stop_obstacles=lambda _: [])
        listeners = Mock(unchanged=lambda: ["SSL"], not_loaded=lambda: not_loaded, not_restored=list)
        renewal = Mock(paths=[f"{settings.LISTENER_KEYSTORE}.p12"], options={})
        doubles: dict[str, Any] = {"Node": lambda: node, "Certificates": lambda *_: listeners}
        with patch.multiple(reload, LOAD_SECONDS=0, PATIENCE_SECONDS=0, **doubles):
            try:
                reload.reload(renewal, restart.Rollout(1, [1], [1], [], None, [], 0, 0))
            except NodeError as error:
                return str(error).splitlines()[0], renewal.revert.called
        return "", renewal.revert.called

    def test_a_file_that_the_node_does_not_load_is_put_back(self) -> None:
        refused = ("The node has not loaded the new certificate:", True)
        self.assertEqual(self.outcome(not_loaded=["SSL"]), refused)
        self.assertEqual(self.outcome([("certificate-refused", 1)]), refused)
        self.assertEqual(self.outcome([("certificate-refused", 2)]), ("", False))

    def test_a_list_without_a_reachable_controller_is_not_installed(self) -> None:
        own = f"listeners=CONTROLLER://a:1\n{settings.CONTROLLERS}=a:1,"
        old, new = (files.new(CONFIG, f"{own}{it}:1".encode()) for it in "bc")
        moved = Mock(paths=[CONFIG], before={CONFIG: old}, options=settings.options(new))
        with (
            patch.object(reload, "Node"),
            patch("plugins.module_utils.health.connection_error", lambda host, _: "refused" * (host == "c")),
        ):
            rollout = restart.Rollout(1, [1], [1], [], None, [], 0, 0)
            self.assertRaisesRegex(NodeError, "no other controller", reload.reload, moved, rollout)
        moved.install.assert_not_called()


class Summary(unittest.TestCase):
    def test_only_a_checked_cluster_is_called_healthy(self) -> None:
        def verdict(problems: list[str], not_checked: list[str]) -> str:
            nodes = {"a": {"problems": problems, "warnings": []}}
            return status(nodes, ["a"], {"conditions": [], "not_checked": not_checked})[0].split(".")[0]

        found = [verdict([], []), verdict(["not ready"], []), verdict([], ["all nodes"])]
        self.assertEqual(found, ["Status: healthy", "Status: needs attention", "Status: unknown"])

    def test_the_console_is_named_as_a_browser_reaches_it(self) -> None:
        def line(http: str) -> str:
            return console({"a": {"http": http, "is_https": False, "listeners": {"SSL": ["b", 1]}}})[0]

        self.assertIn("ssh -L 9644:127.0.0.1:9644 b", line("127.0.0.1:9644"))
        self.assertEqual(line("0.0.0.0:9644"), "Console: http://b:9644/console")


class TrialUnit(unittest.TestCase):
    def test_it_has_the_restrictions_but_not_the_hooks_of_a_drop_in_file(self) -> None:
        drop_in = "[Unit]\nOnFailure=page\n[Service]\nExecStopPost=a \\\n b\n# c\nIPAddressDeny=any\n"
        self.assertEqual(trial.service_settings([drop_in]), ["IPAddressDeny=any"])


unittest.main()
