"""The WCMP groups of every switch, with integer weights that give exactly the plan's shares."""

# Weighted-cost multipathing (WCMP) splits a leaf's traffic for another leaf over a *group* of
# spines, in proportion to their weights. Here `spine0` gets a third, and `spine1` two thirds:
#
#     step,leaf,target_leaf,group,spine,weight
#     0,leaf0,leaf1,0,spine0,1
#     0,leaf0,leaf1,0,spine1,2
#
# A group takes as many entries of the leaf's multipath table as its weights add up to. Target
# leaves with equal weights share a group. On a fat-tree, each spine has groups of core switches
# too, and the columns `leaf` and `spine` are called `switch` and `next_hop`.

import functools
import math
from collections import defaultdict
from collections.abc import Iterator
from fractions import Fraction
from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from planner.models.flow_splitting.instance import FlowSplitting
    from planner.models.flow_splitting.network.routes import Routes
    from planner.models.flow_splitting.plans.listing import FabricPlan
    from planner.results.result import Result

FORMAT = Format(
    name="wcmp-weights",
    summary="Integer WCMP weights of the next hops to each leaf; equal groups share an ID.",
    problems=("flow_splitting",),
    suffixes=(".csv",),
    write="planner.formats.flow_splitting.wcmp_weights:write",
    options={
        "table": "size of a switch's multipath table, which each step must fit (default: 4096)"
    },
)


SHARE_TOLERANCE = 1e-8
"""How far a weight's share may be from the plan's, which has rounding errors."""

Group = tuple[tuple[int, int], ...]
"""Each next hop that is used, as the first link to it, with its weight."""


def write(result: "Result", instance: "FlowSplitting", path: Path, options: Options) -> list[Path]:
    """Write the table; parallel links to a switch are one member.

    Raises `CapabilityError` where the shares of the plan need a larger table.
    """
    from planner.models.flow_splitting.evaluation.labels import Labels
    from planner.models.flow_splitting.network.routes import Routes
    from planner.models.flow_splitting.plans.listing import FabricPlan
    from planner.models.flow_splitting.plans.next_hops import link_tails

    if instance.is_infiniband:
        raise CapabilityError("InfiniBand has no weighted multipath groups")
    if instance.view.has_bars:
        message = "WCMP hashes all flows to a leaf alike, so it cannot keep some off a link"
        raise CapabilityError(f"{message}; export `frr-policy` or `source-ports`")
    table_size = options.whole("table", 4_096, least=1, most=10**6)
    fabric = instance.view.fabric
    if not isinstance(result.plan, FabricPlan) or fabric is None or fabric.port is not None:
        raise CapabilityError("WCMP weights need a leaf-spine fabric or a fat-tree, without planes")
    if instance.view.caps is not None and max(fabric.lanes, fabric.core_lanes) > 1:
        message = "WCMP weights merge parallel links, which `constraints` on `traffic` tell apart"
        raise CapabilityError(f"{message}; export `frr-policy` or `source-ports`")
    labels = Labels(instance)
    routes = Routes(fabric)
    switch_of_link = link_tails(routes).tolist()

    # Add the traffic up as size[step, switch, target leaf][link].
    sizes = defaultdict[tuple[int, int, int], dict[int, float]](lambda: defaultdict(float))
    for step, link, target, size in _amounts(instance, routes, result.plan):
        sizes[step, switch_of_link[link], target][link] += size

    # Each switch has a separate table for each step. Both mappings are keyed by (step, switch).
    group_ids: defaultdict[tuple[int, int], dict[Group, int]] = defaultdict(dict)
    used_entries: defaultdict[tuple[int, int], int] = defaultdict(int)
    ends = functools.cache(functools.partial(labels.link, routes))
    rows = []
    for (step, switch, target), size_by_link in sorted(sizes.items()):
        group, entries, is_exact = _integer_weights(size_by_link, table_size)
        ids = group_ids[step, switch]
        if group not in ids:
            ids[group] = len(ids)
            used_entries[step, switch] += entries

        name = ends(min(size_by_link)).tail
        if used_entries[step, switch] > table_size or not is_exact:
            message = f"the shares of {name} need more than {table_size} entries"
            fix = f"solve with `--method wcmp --option table={table_size}`"
            raise CapabilityError(f"{message}; {fix}")

        first_cells = (step, name, labels.ends[target], ids[group])
        rows += [(*first_cells, ends(link).head, weight) for link, weight in group]

    lower, upper = ("leaf", "spine") if fabric.core is None else ("switch", "next_hop")
    return write_csv(path, ("step", lower, "target_leaf", "group", upper, "weight"), rows)


def _integer_weights(size_by_link: dict[int, float], table_size: int) -> tuple[Group, int, bool]:
    """Return the smallest group for the sizes, its table entries, and whether it is exact."""
    total = sum(size_by_link.values())
    shares = {link: size / total for link, size in sorted(size_by_link.items())}
    fractions = {link: Fraction(shares[link]).limit_denominator(table_size) for link in shares}
    is_exact = all(abs(fractions[link] - shares[link]) <= SHARE_TOLERANCE for link in shares)

    # The common denominator makes all weights integers: 1/3 and 2/3 take 3 entries.
    entries = math.lcm(*(fraction.denominator for fraction in fractions.values()))
    group = tuple(
        (link, int(fraction * entries)) for link, fraction in fractions.items() if fraction
    )
    return group, entries, is_exact


def _amounts(
    instance: "FlowSplitting", numbering: "Routes", plan: "FabricPlan"
) -> Iterator[tuple[int, int, int, float]]:
    """Yield the step, uplink, target leaf and size of all traffic; parallel links count as one."""
    from planner.models.flow_splitting.network.routes import CORE_UP, LEAF_UP, NO_LINK, Routes
    from planner.models.flow_splitting.plan import AggregatedPlan
    from planner.models.flow_splitting.plans.listing import list_subflows

    fabric = numbering.fabric
    if isinstance(plan, AggregatedPlan):  # It lists traffic by pair of leaves and spine.
        bundle = plan.source.astype(int) * fabric.spines + plan.spine
        link = numbering.tier_start[LEAF_UP] + bundle * fabric.lanes
        columns = (plan.step, link, plan.target, plan.size)
        yield from zip(*(column.tolist() for column in columns), strict=True)
        return

    lanes_by_tier = {LEAF_UP: fabric.lanes}
    if fabric.core is not None:
        lanes_by_tier[CORE_UP] = fabric.core_lanes
    for step, subflows in enumerate(list_subflows(instance.view, plan)):
        routes = Routes(fabric, subflows.flows)
        links = routes.links(subflows.flow, subflows.routed(routes).route)
        target = subflows.flows.target[subflows.flow]
        for tier, lanes in lanes_by_tier.items():
            first_link = links[tier] - (links[tier] - routes.tier_start[tier]) % lanes
            is_used = links[tier] != NO_LINK
            used = (column[is_used].tolist() for column in (first_link, target, subflows.size))
            for link, target_leaf, size in zip(*used, strict=True):
                yield step, link, target_leaf, size
