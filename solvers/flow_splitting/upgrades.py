"""The links that a plan for steady demands overloads, and the capacity that each one lacks."""

from planner.models.base.quantities import LINK_RATE
from planner.models.base.readable import Aside, counted, readable
from planner.models.flow_splitting.caveats import (
    MAX_NAMED_LINKS,
    Overload,
    overloads,
    sufficient_rate,
)
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import GraphPlan
from planner.solvers.flow_splitting.graphs.paths_plan import arc_loads
from planner.solvers.headline import joined


def upgrade_advice(instance: FlowSplitting, plan: GraphPlan) -> tuple[str, list[tuple[str, str]]]:
    """Return a sentence on the most overloaded links, and rows for `explain` on all of them."""
    network = instance.view.network
    assert network is not None
    links = overloads(instance, arc_loads(network, plan))
    nodes = Labels(instance).ends

    def ends(link: Overload) -> str:
        return f"{nodes[int(network.tail[link.arc])]} - {nodes[int(network.head[link.arc])]}"

    def rate(value: float) -> str:
        return f"{value:.3g}" if instance.is_normalised else readable(value, LINK_RATE)

    named = [f"{rate(x.load - x.rate)} more on {ends(x)}" for x in links[:MAX_NAMED_LINKS]]
    if (others := len(links) - len(named)) > 0:
        named.append(f"more on {counted(others, 'other link')} (see `planner explain`)")
    sentence = f"The network is overloaded: this routing needs {joined(named)}."

    rows: list[tuple[str, str]] = []
    for link in links:
        change = (
            f"{sufficient_rate(instance, link)}, for {rate(link.load - link.rate)} more traffic"
        )
        rows.append((f"upgrade {ends(link)}", Aside(change)))
    if instance.view.splitting != "free":
        # Only the LP of free splits always proves that no other routing fits.
        sentence = f"This routing overloads the network, and needs {joined(named)}."
        # These rates have no margin, and a search that cannot split freely may miss this routing.
        reuse = "keep this routing by solving with `--previous` and this result"
        rows.append(("after upgrading", Aside(reuse)))
    return sentence, rows
