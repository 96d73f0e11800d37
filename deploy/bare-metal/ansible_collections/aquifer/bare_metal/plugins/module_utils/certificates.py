"""Decides whether clients would reject a listener's certificate after a change, but not before it."""

import re
from typing import Callable, Dict, List, NamedTuple, Optional, Set

from . import files, settings, tls
from .change import Change
from .files import CONFIG, CONFIG_DIR, Files
from .system import NodeError, listed
from .tls import ANY_ANCHOR, ANY_TIME, Chain, Server

# Names for aquifer_skip_checks. The first one includes the second.
ALL = "certificates"
AUTHORITY = "certificate-authority"
CLUSTER_CA = f"{CONFIG_DIR}/truststore.pem"
TRUSTSTORE = "the listener's truststore"
ADVICE = {
    ALL: f"Correct the certificate. If no client is affected, add -e aquifer_skip_checks={ALL}",
    AUTHORITY: "Add the intermediate certificates to the keystore. If the CA changes deliberately, and all "
    f"clients trust the new one, add -e aquifer_skip_checks={AUTHORITY}",
}

# Returns the text of a file, which is empty if the file does not exist.
Reader = Callable[[str], str]


class Listener(NamedTuple):
    name: str
    host: str
    port: int
    # The name that clients verify. Nodes verify no host name.
    advertised: str
    keystore: str
    truststore: str
    revocations: str
    is_internal: bool
    verifies_clients: bool


class Seen(NamedTuple):
    """What a client finds in a handshake."""

    chain: Chain
    # False if only the first certificate is known.
    is_whole: bool
    # The reasons for a rejection that do not depend on the client's CAs, by their kind.
    defects: Dict[str, str]
    # For each set of CAs on the host, whether it accepts the chain.
    trust: Dict[str, bool]

    def trusted_by(self) -> Set[str]:
        return {source for source, is_trusted in self.trust.items() if is_trusted}


def listeners(options: Dict[str, str]) -> List[Listener]:
    """The listeners that use TLS."""
    protocols = dict(re.findall(r"(\w+):(\w+)", options.get("listener.security.protocol.map", "").upper()))
    internal = options.get("controller.listener.names", "CONTROLLER").upper().split(",")
    advertised = settings.advertised(options)
    found = []
    for name, (host, port) in settings.endpoints(options.get("listeners", "")).items():
        prefix = f"listener.name.{name.lower()}."
        own = {**options, **{key[len(prefix) :]: it for key, it in options.items() if key.startswith(prefix)}}
        if "SSL" in protocols.get(name, name):
            listener = Listener(
                name=name,
                host={"": "localhost", "0.0.0.0": "127.0.0.1", "::": "::1"}.get(host, host),
                port=port,
                advertised="" if name in internal else advertised[name][0],
                keystore=own.get("ssl.keystore.location", ""),
                truststore=own.get("ssl.truststore.location", ""),
                revocations=own.get("ssl.crl.location", ""),
                is_internal=name in internal,
                verifies_clients=own.get("ssl.client.auth", "none") != "none",
            )
            found.append(listener)
    return found


def reader(replaced: Files) -> Reader:
    return lambda path: files.text(replaced[path] if path in replaced else files.read(path))


def inspect(listener: Listener, server: Optional[Server], read: Reader) -> Optional[Seen]:
    """None if there is no server, or if it presents no certificate."""
    chain, is_whole = tls.presented(server) if server else ([], False)
    if not server or not chain:
        return None
    stored = tls.in_pem(read(listener.keystore))
    if not is_whole and stored[:1] == chain:
        chain, is_whole = stored, True
    leaf, issuers = chain[:1], chain[1:] or chain
    # An intermediate CA in a truststore would hide that the chain lacks it.
    stores = {TRUSTSTORE: listener.truststore, "the cluster's CA": CLUSTER_CA}
    roots = {name: list(filter(tls.is_root, tls.in_pem(read(path)))) for name, path in stores.items()}
    broken = tls.rejection(server, issuers, ANY_ANCHOR | ANY_TIME)
    lists = read(listener.revocations)
    is_revoked = bool(lists) and tls.is_revoked(server, chain[1:] + sum(roots.values(), []), lists)
    defects = {
        "has a broken chain": broken,
        "is not valid now": tls.rejection(server, leaf if broken else issuers, ANY_ANCHOR),
        "lacks the advertised name": tls.rejection(server, leaf, ANY_ANCHOR | ANY_TIME, listener.advertised),
        "is revoked": f"see {listener.revocations}" if is_revoked else "",
    }
    trust = {name: not tls.rejection(server, it, ANY_TIME) for name, it in roots.items() if it}
    trust["the system's CAs"] = not tls.rejection(server, None, ANY_TIME)
    return Seen(chain, is_whole, {kind: reason for kind, reason in defects.items() if reason}, trust)


def served(listener: Listener, read: Reader) -> Optional[Seen]:
    # The advertised address may be one that only the clients can reach.
    return inspect(listener, tls.at_address(listener.host, listener.port), read)


def stored(listener: Listener, read: Reader) -> Optional[Seen]:
    return inspect(listener, tls.in_memory(read(listener.keystore)), read)


def lost_trust(listener: Listener, before: Optional[Seen], now: Seen) -> str:
    """Why clients may not find the way from the certificate to their CA, if there is evidence of that.

    Before                          | The chain is accepted if
    no certificate                  | the host trusts it, or has no truststore that is meant for it
    trusted by CAs on the host      | one of the same sets of CAs trusts it
    from a CA that the host lacks   | it still leads to the issuer at which the previous chain ended
    """
    if before is None:
        is_known = TRUSTSTORE in now.trust and not listener.verifies_clients
        return f"does not lead to a CA in {listener.truststore}" if is_known and not now.trusted_by() else ""
    if before.chain == now.chain or before.trusted_by() & now.trusted_by():
        return ""
    if before.trusted_by():
        return f"is no longer trusted by {' or '.join(sorted(before.trusted_by()))}"
    if before.is_whole and now.is_whole and tls.issuer(before.chain[-1]) not in map(tls.issuer, now.chain):
        return "does not lead to the CA of the previous certificate"
    return ""


def warnings(listener: Listener, seen: Seen) -> List[str]:
    found = [f"{kind} ({reason})" for kind, reason in seen.defects.items()]
    if not seen.trusted_by():
        found.append("cannot be verified on this host: name its root CA in a PEM ssl.truststore.location")
    return [f"warning: {_subject(listener)} {it}" for it in found]


class Certificates:
    """The certificates of a node during a change. It is created before the change is installed."""

    def __init__(self, change: Change, skipped: List[str]) -> None:
        self._skipped = skipped
        self._paths = change.paths
        self._read = reader(change.after)
        self._listeners = [] if ALL in skipped else listeners(change.options)
        previous = listeners(change.running.get(CONFIG) or settings.options(change.before[CONFIG]))
        read = reader(change.before)
        self._before = {
            it.name: (served(it, read) if change.was_active else None) or stored(it, read)
            for it in (previous if self._listeners else [])
        }

    def require_usable_files(self) -> List[str]:
        """Tests the keystores in PEM format before they are installed, and returns warnings."""
        found = [(it, stored(it, self._read)) for it in self._listeners]
        seen = [(listener, now) for listener, now in found if now]
        for listener, now in seen:
            self._require_no_worse(
                listener, now, "Clients would reject a certificate. Nothing was installed."
            )
        return [line for it, now in seen if it.keystore in self._paths for line in warnings(it, now)]

    def require_no_worse(self) -> None:
        """Tests what the node serves."""
        for listener in self._listeners:
            now = served(listener, self._read)
            if now:
                self._require_no_worse(listener, now, "Clients would reject the node's certificate:")
            elif self._before.get(listener.name):
                title = f"The listener {listener.name} no longer completes a TLS handshake."
                raise NodeError(f"{title}\n{ADVICE[ALL]}")

    def unchanged(self) -> List[str]:
        """The listeners that have a new keystore, and still present their previous certificate."""
        return [it.name for it in self._renewed() if self._leaf(it) in ([], self._previous(it)[:1])]

    def not_loaded(self) -> List[str]:
        """The listeners that are known not to use their new keystore. Only PEM files can be compared."""
        wanted = [(it, tls.in_pem(self._read(it.keystore))) for it in self._renewed()]
        return [it.name for it, chain in wanted if chain and not set(self._leaf(it)) & set(chain)]

    def not_restored(self) -> List[str]:
        """The listeners that do not present their previous certificate."""
        return [it.name for it in self._renewed() if self._leaf(it) != self._previous(it)[:1]]

    def _renewed(self) -> List[Listener]:
        return [it for it in self._listeners if it.keystore in self._paths]

    def _previous(self, listener: Listener) -> Chain:
        before = self._before.get(listener.name)
        return before.chain if before else []

    def _leaf(self, listener: Listener) -> Chain:
        return tls.presented(tls.at_address(listener.host, listener.port))[0][:1]

    def _require_no_worse(self, listener: Listener, now: Seen, title: str) -> None:
        before = self._before.get(listener.name)
        # A stopped node must start with the keystore that it had, although that could not be inspected.
        if before is None and listener.name in self._before and listener.keystore not in self._paths:
            return
        known = before.defects if before else {}
        found = [f"{kind} ({reason})" for kind, reason in now.defects.items() if kind not in known]
        advice = ADVICE[ALL if found else AUTHORITY]
        if AUTHORITY not in self._skipped:
            found += filter(None, [lost_trust(listener, before, now)])
        if found:
            raise NodeError(listed(title, [f"{_subject(listener)} {it}" for it in found]) + f"\n{advice}")


def _subject(listener: Listener) -> str:
    return f"the certificate of listener {listener.name}"
