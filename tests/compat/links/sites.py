"""Two Aquifer clusters that are set up as docs/operate/standby.md describes."""

from pathlib import Path

from clusters import ROOT, Aquifer


class Site(Aquifer):
    """The link's user has only the documented permissions. Anonymous clients are super users."""

    def __init__(self, name: str, size: int = 1, more: dict[str, object] | None = None) -> None:
        self.link_file: Path = ROOT / f"{name}-links/old.properties"
        options: dict[str, object] = {
            "link.config.dir": self.link_file.parent,
            "super.users": "User:ANONYMOUS",
            "allow.everyone.if.no.acl.found": "false",
            "offsets.topic.num.partitions": 3,
            "transaction.state.log.num.partitions": 3,
        }
        super().__init__(name, size, options | (more or {}))

    def is_primary(self) -> bool:
        return "has no link" in self.run("link", "status", expect=None)

    def stage(self) -> str:
        """The cluster's part in a switch that is in progress."""
        return str(self.status().get("switch", {}).get("stage", ""))


def connect(primary: Site, standby: Site) -> None:
    """Creates the link's user and both files, but not the link."""
    primary.wait()
    standby.wait()
    primary.create_user("link", "link-secret")
    for operations, resource in [
        ("read,describe-configs", "--topic=*"),
        ("describe,describe-configs", "--group=*"),
        ("describe,describe-configs,alter", "--cluster"),
    ]:
        primary.run("acl", "create", "--principal=User:link", "--operation", operations, resource)
    primary.login("link", "link-secret", standby.link_file)
    standby.login("link", "link-secret", primary.link_file)
