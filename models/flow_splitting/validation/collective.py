"""Validation of a collective: its algorithm, its step, and the placement of its ranks on hosts."""

from collections.abc import Iterator, Sequence

from pydantic_core import PydanticCustomError

from planner.models.base.errors import Issue
from planner.models.descriptions.selection import Selection
from planner.models.flow_splitting.input.collectives import algorithm_ranks, phases
from planner.models.flow_splitting.input.ranks import host_selection, listed_hosts
from planner.models.flow_splitting.input.workload import Collective
from planner.models.flow_splitting.network.traffic import LISTABLE
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.validation.links import Loc
from planner.models.topologies.fabrics.validation.selections import check_selection

INPUT_ERRORS = {
    "collective-on-graph": (
        "A collective needs hosts, and the graph lists none.",
        "`kind: graph` with `collective`",
        "List the `hosts` of the graph, or give `flows` or `demands`.",
    ),
    "collective-algorithm": (
        "The algorithm is not available for this operation.",
        "a ring all-to-all",
        "Choose another algorithm.",
    ),
    "collective-ranks": (
        "The number of ranks does not suit the algorithm or the hosts.",
        "halving-doubling over 6 ranks",
        "Use the suggested number of ranks.",
    ),
    "collective-step": (
        "The collective has no such step.",
        "`step: 99`",
        "Choose one of its steps.",
    ),
    "host-repeated": (
        "Two ranks share a host.",
        "`ranks: [host0, host0]`",
        "Put each rank on a separate host.",
    ),
    "placement-unused": (
        "`placement` has no effect when `ranks` lists hosts.",
        "`placement` with `ranks: [...]`",
        "Remove it.",
    ),
}


def check_collective(
    collective: Collective, topology: LeafSpine | Graph, *, ranks_per_host: float, is_listed: bool
) -> Iterator[Issue]:
    """Yield every validation error of a collective.

    A host is one NIC and holds one rank, which stands for the `ranks_per_host` GPUs that send
    through it. In the `direct` algorithm, every rank sends to every other. `is_listed` says that
    these flows must be listed one by one, so that there may be at most `LISTABLE` of them.
    """
    loc: Loc = ("workload", "collective")
    if isinstance(topology, Graph) and not topology.hosts:
        yield Issue(
            code="collective-on-graph",
            loc=loc,
            message="a collective runs over hosts, and this graph lists none",
            fix="List them in `topology.hosts`, or give `flows` or `demands` between nodes.",
        )
        return

    yield from _check_ranks(collective, topology, loc)

    if collective.operation == "all_to_all" and collective.algorithm != "direct":
        yield Issue(
            code="collective-algorithm",
            loc=(*loc, "algorithm"),
            message=f"`{collective.algorithm}` is not an algorithm for all-to-all",
            fix="Use `direct`.",
        )
        return
    if collective.algorithm == "double_binary_tree" and collective.operation != "all_reduce":
        yield Issue(
            code="collective-algorithm",
            loc=(*loc, "algorithm"),
            message="a double binary tree is for an all-reduce only",
            fix="Use `ring`, `halving_doubling` or `direct`.",
        )

    ranks = _number_of_ranks(collective, topology)
    if is_listed and all_pairs_flows(collective, topology) > LISTABLE:
        causes = "a fat-tree, planes, rails"
        if isinstance(topology, Graph):
            causes = "rails, `whole` or `equal` splitting, hosts without exactly one cable"
        yield Issue(
            code="collective-ranks",
            loc=(*loc, "ranks"),
            message=(
                f"{ranks} ranks exceed {LISTABLE:,} flows, the limit with {causes}, jobs or `fluid`"
            ),
            fix="Use at most 2000 ranks, or give `demands` between leaves.",
        )

    # A power of two has a single set bit.
    if collective.algorithm == "halving_doubling" and ranks.bit_count() > 1:
        yield Issue(
            code="collective-ranks",
            loc=(*loc, "ranks"),
            message=f"halving-doubling needs a power of two, and there are {ranks} ranks",
            fix=f"Use {2 ** (ranks.bit_length() - 1)} ranks, or `ring` or `direct`.",
        )
    elif ranks >= 2 and collective.step is not None:
        # `step` selects one step of the algorithm. A phase consists of `times` equal steps.
        schedule = phases(collective, algorithm_ranks(collective, ranks, ranks_per_host))
        count = sum(phase.times for phase in schedule)
        if collective.step >= count:
            yield Issue(
                code="collective-step",
                loc=(*loc, "step"),
                message=f"there is no step {collective.step}: the collective has {count}",
                fix=f"Use a step from 0 to {count - 1}, or leave `step` out for all of them.",
            )


def all_pairs_flows(collective: Collective, topology: LeafSpine | Graph) -> int:
    """Return the flows of a collective in which every rank sends to every other; otherwise 0."""
    if collective.algorithm != "direct":
        return 0
    ranks = _number_of_ranks(collective, topology)
    return ranks * (ranks - 1)


def _number_of_ranks(collective: Collective, topology: LeafSpine | Graph) -> int:
    """Return the number of ranks from `collective.ranks`, which is a count or a tuple of hosts.

    If it is not given, every `stride`-th host from the index `offset` on has a rank.
    """
    if collective.ranks is None:
        return len(range(collective.offset, len(topology.host_names()), collective.stride))
    if isinstance(collective.ranks, int):
        return collective.ranks

    try:
        hosts = host_selection(topology)
        # An unknown name counts as one rank, so that it causes no second error.
        return sum(
            len(hosts.of(item)) or 1 for text in collective.ranks for item in hosts.items_of(text)
        )
    except PydanticCustomError:  # `_check_rank_names` reports the malformed range.
        return max(2, len(collective.ranks))


def _check_ranks(collective: Collective, topology: LeafSpine | Graph, loc: Loc) -> Iterator[Issue]:
    """Check that there are at least two ranks, and that each has a host of its own."""
    hosts = topology.host_names()
    ranks = _number_of_ranks(collective, topology)
    if not len(hosts):
        yield Issue(
            code="missing-key",
            loc=("topology", "hosts_per_leaf"),
            message="the collective needs hosts, and the fabric has none",
            fix="Give `hosts_per_leaf`, for example `hosts_per_leaf: 16`, or `hosts`.",
        )
    elif ranks < 2:
        yield Issue(
            code="collective-ranks",
            loc=(*loc, "ranks"),
            message="a collective over one rank sends nothing",
            fix="Use at least two ranks.",
        )

    available = len(range(collective.offset, len(hosts), collective.stride))
    if isinstance(collective.ranks, int) and len(hosts) and available < collective.ranks:
        message = f"there are {ranks} ranks but {available} hosts"
        if available < len(hosts):
            message += " by `offset` and `stride`"
        yield Issue(
            code="collective-ranks",
            loc=(*loc, "ranks"),
            message=message,
            fix=f"Use at most {available} ranks, or add hosts.",
        )

    # If the user names the hosts, the fields that would select them must keep their defaults.
    if isinstance(collective.ranks, tuple):
        yield from _check_rank_names(collective.ranks, host_selection(topology), (*loc, "ranks"))
        for field, default in (("placement", "block"), ("offset", 0), ("stride", 1)):
            if getattr(collective, field) == default:
                continue
            yield Issue(
                code="placement-unused",
                loc=(*loc, field),
                message=f"`{field}` has no effect when `ranks` lists hosts",
                fix=f"Remove `{field}`, or give the number of ranks.",
            )


def _check_rank_names(texts: Sequence[str], hosts: Selection, loc: Loc) -> Iterator[Issue]:
    """Check that the hosts of each entry exist, and are not those of an earlier rank."""
    first_rank: dict[int, int] = {}
    rank = 0
    for position, text in enumerate(texts):
        if issues := list(check_selection(text, hosts, "host", (*loc, position))):
            yield from issues
            rank += 1
            continue

        repeated = []
        for host in listed_hosts(text, hosts):
            if first_rank.setdefault(host, rank) != rank:
                repeated.append(host)
            rank += 1
        if repeated:
            host = repeated[0]
            yield Issue(
                code="host-repeated",
                loc=(*loc, position),
                message=f"`{hosts.labels[host]}` is also the host of rank {first_rank[host]}",
                fix="Put each rank on a separate host.",
            )
