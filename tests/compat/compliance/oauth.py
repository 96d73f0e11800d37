"""An unusable provider is reported, a token's groups decide ACLs, and the first token of a new key works."""

import functools
import http.server
import json
import sys
import threading
from pathlib import Path

from common import CA, ROOT, TlsCluster, aquifer, check, clusters, finish, metric, run, say, until

sys.path.append(str(Path(__file__).parent.parent / "scripts"))

from idp import Key

JWKS = ROOT / "provider/keys"
JWKS.parent.mkdir()
handler = functools.partial(http.server.SimpleHTTPRequestHandler, directory=JWKS.parent)
provider = http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler)
threading.Thread(target=provider.serve_forever, daemon=True).start()
options: dict[str, object] = {
    "sasl.enabled.mechanisms": "OAUTHBEARER",
    "sasl.oauthbearer.jwks.endpoint.url": f"http://127.0.0.1:{provider.server_port}/keys",
    "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms": 500,
    "sasl.oauthbearer.expected.issuer": "https://idp.test",
    "sasl.oauthbearer.expected.audience": "kafka",
    "sasl.oauthbearer.groups.claim.name": "resource_access.kafka.example.org.roles",
}
cluster = TlsCluster("SASL_SSL", 1, options)
old, new = Key(ROOT, "old"), Key(ROOT, "new")
cluster.wait()
cluster.run("topic", "create", "payments", "--partitions", 1)
acl = ["acl", "create", "--operation", "describe", "--topic", "payments", "--principal"]
cluster.run(*acl, "Group:billing")
cluster.run(*acl, "Group:external", "--deny")


def topics(key: Key, *groups: str, expect: int = 0) -> str:
    roles = {"kafka.example.org": {"roles": groups}} if groups else {}
    (ROOT / "token").write_text(key.token(resource_access=roles))
    login: dict[str, object] = {
        "security.protocol": "SASL_SSL",
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": CA,
        "sasl.mechanism": "OAUTHBEARER",
        "sasl.oauthbearer.token.endpoint.url": f"file://{ROOT}/token",
    }
    config = clusters.write_properties(ROOT / "client", login)
    return aquifer("topic", "list", "-b", cluster.secured, "--command-config", config, expect=expect)


say("the JWKS URL returns 404")
binary = Path(clusters.AQUIFER).resolve()
for command, code in [("check", 0), ("doctor", None)]:
    # Without its tools, the doctor does not query the host's systemd.
    report = run("env", f"PATH={ROOT}", binary, command, "--config", cluster.commands[0][-1], expect=code)
    check("404 Not Found" in " ".join(report.split()), command, report)
check(metric(cluster, 0, "aquifer_identity_provider_available") == 0, "the metric hides the failure")
cluster.until_condition("identity-provider-unavailable")
JWKS.write_text(json.dumps({"keys": [old.public()]}))
until(lambda: metric(cluster, 0, "aquifer_identity_provider_available"), "the keys")
cluster.until_condition("identity-provider-unavailable", holds=False)

say("the groups decide")
for groups in [[], [], ["billing"], ["Billing"], ["billing", "external"]]:
    check(("payments" in topics(old, *groups)) == (groups == ["billing"]), "wrong permissions for", groups)
check((ROOT / "aquifer-0.log").read_text().count("a token lacks the claim") == 1, "expected one warning")
check(metric(cluster, 0, "aquifer_oauth_missing_groups_claim_total") >= 2, "missing claims are not counted")

say("a key is published just after a reload")
check("invalid_token" in topics(new, "billing", expect=1), "an unknown key is not rejected")
JWKS.write_text(json.dumps({"keys": [new.public()]}))
check("payments" in topics(new, "billing"), "the new key is not accepted")
finish()
