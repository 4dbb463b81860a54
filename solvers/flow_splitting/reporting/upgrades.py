"""The links that a plan for steady demands overloads, and the capacity that each one lacks."""

from dataclasses import replace

from planner.models.base.quantities import LINK_RATE
from planner.models.base.readable import Aside, counted, readable
from planner.models.flow_splitting.evaluation.labels import Labels
from planner.models.flow_splitting.evaluation.warnings import (
    FULL_UTILISATION,
    Overload,
    overloads,
    sufficient_rate,
)
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import GraphPlan
from planner.solvers.flow_splitting.search.graph.paths_plan import arc_loads
from planner.solvers.headline import Headline, joined

MAX_NAMED_LINKS = 2
"""Overloaded links that the sentence names."""


def with_upgrades(
    instance: FlowSplitting, plan: GraphPlan, summary: Headline, bound: float | None
) -> Headline:
    """Return the headline of a plan that overloads links, with the rate that each one needs.

    `bound` is the lower bound on the utilisation. If it exceeds 100 %, no routing fits the demands.
    The new rates are `Aside` rows, which only `planner explain` shows.
    """
    network = instance.view.network
    assert network is not None
    links = overloads(instance, arc_loads(network, plan))
    nodes = Labels(instance).ends

    def ends(link: Overload) -> tuple[str, str]:
        return nodes[int(network.tail[link.arc])], nodes[int(network.head[link.arc])]

    def rate(value: float) -> str:
        return f"{value:.3g}" if instance.is_normalised else readable(value, LINK_RATE)

    # If only one link would be left over, it is named too, instead of writing "1 other link".
    listed = links if len(links) <= MAX_NAMED_LINKS + 1 else links[:MAX_NAMED_LINKS]
    named = ["`{}`-`{}`".format(*ends(link)) for link in listed]
    if len(links) > len(listed):
        named.append(counted(len(links) - len(listed), "other link"))

    decision = "This routing overloads the network"
    if (bound or 0.0) > FULL_UTILISATION:
        unsplit = " if each must take a single path" if instance.view.splitting == "whole" else ""
        decision = f"The demands do not fit{unsplit}"
    reason = f"the plan needs more capacity on {joined(named)}"

    rows: list[tuple[str, str]] = []
    for link in links:
        missing = rate(link.load - link.rate)
        change = f"{sufficient_rate(instance, link)}, for {missing} more traffic"
        rows.append((f"upgrade {' - '.join(ends(link))}", Aside(change)))
    if instance.view.splitting != "free":
        # The new rates just suffice for this routing. Without free splitting, a new search on the
        # upgraded network may not find it again, and so may still overload a link.
        reuse = "Keep this routing by solving with `--previous` and this result."
        rows.append(("after upgrading", Aside(reuse)))
    return replace(summary, decision=decision, reason=reason, details=[*summary.details, *rows])
