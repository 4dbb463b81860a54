"""Validation of the `clusters` of a training instance, and of the `links` between them.

Two clusters share a fabric if both have a NIC on it.
"""

from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.descriptions.nics import protocol_issues
from planner.models.heterogeneous_training.input.fields import Fields
from planner.models.heterogeneous_training.validation.errors import (
    Location,
    at_most,
    issue,
    repeated,
)

MAX_GPUS = 1_000_000


def cluster_issues(given: Fields) -> Iterator[Issue]:
    """Yield the errors in the names, sizes, NICs, hosts and GPUs of the clusters."""
    yield from repeated(("clusters",), (cluster.name for cluster in given.clusters))
    yield from at_most(
        ("clusters",), sum(cluster.gpus for cluster in given.clusters), MAX_GPUS, "GPUs"
    )
    yield from protocol_issues("clusters", (cluster.nics for cluster in given.clusters))

    hosts: set[str] = set()
    for index, cluster in enumerate(given.clusters):
        loc = "clusters", index
        yield from repeated((*loc, "nics"), (nic.fabric for nic in cluster.nics))
        yield from repeated((*loc, "hosts"), cluster.hosts)

        # `switches` maps the name of a fabric to its oversubscribed switches.
        for fabric in sorted(cluster.switches.keys() - {nic.fabric for nic in cluster.nics}):
            message = f"`{cluster.name}` has no NIC on `{fabric}`"
            yield issue("missing-key", (*loc, "switches"), message, "Name a fabric of its `nics`.")

        if twice := hosts.intersection(cluster.hosts):
            yield issue(
                "name-repeated",
                (*loc, "hosts"),
                f"`{min(twice)}` is in two clusters",
                "Give it once.",
            )
        hosts.update(cluster.hosts)
        if 0 < len(cluster.hosts) < cluster.nodes:
            yield issue(
                "missing-key",
                (*loc, "hosts"),
                f"{len(cluster.hosts)} names for {cluster.nodes} nodes",
                "Name every node, or none.",
            )

        # A `sailor_network` gives bandwidth curves between the nodes, in place of NICs.
        if cluster.nodes > 1 and not cluster.nics and not given.sailor_network:
            yield issue(
                "missing-key",
                loc,
                "the nodes have no network",
                "Add their NICs, such as "
                f"`nics: [{{fabric: ib, profile: NDR, count: {cluster.gpus_per_node}}}]`.",
            )

        # The times of a `model` are predicted from the GPU's peak FLOP/s and memory bandwidth.
        if given.model is not None and not (cluster.gpu.peak and cluster.gpu.memory_bandwidth):
            yield issue(
                "missing-key",
                (*loc, "gpu"),
                "the speed of the GPU is missing",
                "Give `peak` and `memory_bandwidth`.",
            )


def unknown_cluster(given: Fields, loc: Location, name: str) -> Iterator[Issue]:
    """Yield an error if no cluster has the name that is given at `loc`."""
    names = [cluster.name for cluster in given.clusters]
    if name not in names:
        yield issue(
            "unknown-node",
            loc,
            f"there is no cluster `{name}`",
            f"Write one of {', '.join(names)}.",
        )


def link_issues(given: Fields) -> Iterator[Issue]:
    """Yield the links that do not join two clusters on a common fabric, or that repeat another."""
    fabrics = {each.name: {nic.fabric for nic in each.nics} for each in given.clusters}

    # A cluster of several nodes without NICs is reported by `cluster_issues`. Its links are not
    # also reported for lacking a fabric, since adding the NICs may fix that too.
    without_nics = {each.name for each in given.clusters if each.nodes > 1 and not each.nics}

    linked_fabrics: dict[frozenset[str], set[str]] = {}
    for index, link in enumerate(given.links):
        loc = "links", index
        unknown = [
            *unknown_cluster(given, (*loc, "a"), link.a),
            *unknown_cluster(given, (*loc, "b"), link.b),
        ]
        if unknown:
            yield from unknown
            continue

        # A link without a `fabric` applies to all that its two clusters share.
        common = fabrics[link.a] & fabrics[link.b]
        link_fabrics = common & {link.fabric} if link.fabric else common
        earlier = linked_fabrics.setdefault(frozenset((link.a, link.b)), set())

        if link.a == link.b:
            yield issue("loop", loc, f"the link joins `{link.a}` to itself", "Name two clusters.")
        elif not link_fabrics and without_nics.isdisjoint((link.a, link.b)):
            which = f"the fabric `{link.fabric}`" if link.fabric else "any fabric"
            yield issue(
                "fabric-unknown",
                loc,
                f"`{link.a}` and `{link.b}` do not share {which}",
                "Give both clusters a NIC on the fabric of the link.",
            )
        elif link_fabrics & earlier:
            yield issue(
                "link-repeated",
                loc,
                f"`{link.a}` and `{link.b}` already have a link",
                "Give one link; it serves both directions.",
            )
        earlier |= link_fabrics
