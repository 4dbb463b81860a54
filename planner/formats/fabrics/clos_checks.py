"""Compares the cables between a fabric's switches with the regular pattern of a Clos network.

The pattern consists of *blocks*. In a block, each spine should have the same number of cables to
each *outer* switch, which is a leaf or a core switch. Leaves are the outer switches that have *end
ports*, the ports of servers.

Switches are numbers that index `names`. In the graph `Switches`, `neighbours[a][b]` is the number
of cables between two switches, and `end_ports[a]` the number of end ports on one. A `Finding` has
a title, a text for each place where it occurs, and a `count` if that is not one per place.
"""

import itertools
from collections import Counter
from collections.abc import Mapping, Sequence

from planner.formats.fabrics.report import Finding
from planner.formats.fabrics.tiers import Block, Switches, usual_count
from planner.formats.fabrics.wiring import Wiring
from planner.models.base.readable import counted

MOST_ALIKE = 2 / 3
"""Without a pattern, uplinks are compared only if over this share of leaves have equally many."""


def check_clos_pattern(wiring: Wiring) -> list[Finding]:
    """Return every kind of deviation from the pattern; those that do not occur have no items."""
    names = wiring.names
    network = Switches(wiring)
    components = network.components()  # The switches of each connected part.

    blocks: list[Block] = []
    within_tier: list[str] = []
    unchecked: list[str] = []
    short_of_uplinks: list[str] = []
    for component in components:
        pattern = network.pattern(component)
        blocks += pattern.blocks
        within_tier += [f"{names[a]} to {names[b]}" for a, b in pattern.cables_within_tier]
        for block in pattern.blocks:
            short_of_uplinks += _short_of_uplinks(_uplinks_in_block(network, block), names)

        # One or two switches are too few to have a pattern.
        if not pattern.blocks and len(component) > 2:
            unchecked += [names[switch] for switch in component]
            short_of_uplinks += _short_of_uplinks(_comparable_uplinks(network, component), names)

    return [
        _disconnected_parts(components, names),
        Finding("Switches in no regular pattern, not checked for missing cables", unchecked),
        Finding("Cables between two switches of the same tier", within_tier),
        *_wrong_cable_counts(network, blocks, names),
        Finding("Leaves short of uplinks", short_of_uplinks),
        _end_ports_on_spines(network, blocks, names),
    ]


def _disconnected_parts(components: Sequence[Sequence[int]], names: Sequence[str]) -> Finding:
    items = []
    if len(components) > 1:
        for switches in components:
            size = counted(len(switches), "switch", "switches")
            items.append(f"{size} around {names[switches[0]]}")
    return Finding("Parts that are not connected to each other", items)


def _wrong_cable_counts(
    network: Switches, blocks: Sequence[Block], names: Sequence[str]
) -> list[Finding]:
    """Return the switch pairs with fewer cables than is usual in their block, and with more."""
    too_few = []
    too_many = []
    missing_cables = 0
    for block in blocks:
        usual = block.cables_per_pair
        for switch, spine in itertools.product(block.outer, block.spines):
            count = network.neighbours[switch][spine]
            if count == usual:
                continue
            item = f"{names[switch]} to {names[spine]} has {count} of {usual}"
            if count < usual:
                too_few.append(item)
                missing_cables += usual - count
            else:
                too_many.append(item)

    return [
        Finding("Cables missing from the regular pattern", too_few, count=missing_cables),
        Finding("Switch pairs with more cables than most", too_many),
    ]


def _end_ports_on_spines(
    network: Switches, blocks: Sequence[Block], names: Sequence[str]
) -> Finding:
    end_ports = network.end_ports
    spines = []
    for block in blocks:
        # In three tiers, a spine is in one block with leaves and in another with core switches.
        # Only the first is used, so that its end ports count once.
        has_leaves = any(end_ports[switch] for switch in block.outer)
        if has_leaves:
            spines += [spine for spine in block.spines if end_ports[spine]]

    items = [f"{end_ports[spine]} on {names[spine]}" for spine in spines]
    return Finding("End ports on spines", items, count=sum(end_ports[spine] for spine in spines))


def _uplinks_in_block(network: Switches, block: Block) -> dict[int, int]:
    """Return the number of cables from each leaf of a block to the block's spines."""
    leaves = [switch for switch in block.outer if network.end_ports[switch]]
    return {leaf: sum(network.neighbours[leaf][spine] for spine in block.spines) for leaf in leaves}


def _comparable_uplinks(network: Switches, component: Sequence[int]) -> dict[int, int]:
    """Return the uplinks of each leaf in a network without blocks, if most leaves are alike.

    The leaves of a dragonfly, say, have equally many uplinks, although their spines form no tier.
    """
    leaves = [switch for switch in component if network.end_ports[switch]]
    uplinks = {leaf: network.neighbours[leaf].total() for leaf in leaves}
    alike_leaves = max(Counter(uplinks.values()).values(), default=0)
    return uplinks if alike_leaves > MOST_ALIKE * len(leaves) else {}


def _short_of_uplinks(uplinks: Mapping[int, int], names: Sequence[str]) -> list[str]:
    """Describe the leaves that have fewer uplinks than most."""
    usual = usual_count(uplinks.values())
    return [
        f"{names[leaf]} has {count} of {usual}" for leaf, count in uplinks.items() if count < usual
    ]
