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
from planner.models.flow_splitting.proofs.certificate import ArcMetricProof, BoundsCertificate
from planner.models.flow_splitting.proofs.degree import degree_bound
from planner.solvers.flow_splitting.search.graph.paths_plan import arc_loads
from planner.solvers.headline import Headline, Outcome, joined

MAX_NAMED_LINKS = 2
"""Overloaded links that the sentence names."""


def with_upgrades(
    instance: FlowSplitting, plan: GraphPlan, summary: Headline, outcome: Outcome
) -> Headline:
    """Return the headline of a plan that overloads links, with the rate that each one needs.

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

    decision = _verdict(instance, outcome)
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


def _verdict(instance: FlowSplitting, outcome: Outcome) -> str:
    """Return whether this routing or the demands cause the overload, as far as that is proved."""
    if (outcome.bound or 0.0) <= FULL_UTILISATION:
        return "This routing overloads the network"
    if instance.view.splitting != "whole":
        return "The demands do not fit"
    if _splittable_bound(instance, outcome) > FULL_UTILISATION:
        return "The demands do not fit, even on several paths each"
    return "The demands do not fit if each must take a single path"


def _splittable_bound(instance: FlowSplitting, outcome: Outcome) -> float:
    """Return a lower bound on the utilisation that also holds if the demands are split."""
    bounds = [degree_bound(instance.view, step) for step in instance.view.steps]
    if isinstance(outcome.certificate, BoundsCertificate):
        proofs = outcome.certificate.steps
        bounds += [proof.value for proof in proofs if isinstance(proof, ArcMetricProof)]
    return max(bounds)
