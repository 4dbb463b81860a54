"""The headline of a plan for traffic, against the contiguous or the current placement."""

from dataclasses import replace
from itertools import pairwise

import numpy as np

from planner.models.base.readable import Aside
from planner.models.expert_placement.costs.objectives import layer_costs
from planner.models.expert_placement.input.routing import pair_counts
from planner.models.expert_placement.plan import Placement, contiguous
from planner.models.expert_placement.view import View
from planner.solvers.expert_placement.reporting.rivals import CONTIGUOUS, CURRENT
from planner.solvers.expert_placement.reporting.wording import COMPARATIVES, decision_of, versus
from planner.solvers.headline import Headline, Outcome

MAX_CELLS = 5_000_000
"""Entries of the trace, or of the traffic between GPUs, up to which the baseline is evaluated."""


def traffic_headline(view: View, plan: Placement, outcome: Outcome) -> Headline:
    """Return the parts of a plan for traffic, compared on the tokens that it was planned on."""
    metrics, trace = outcome.metrics, view.profile.trace
    in_order = Placement(experts=contiguous(view).reshape(view.layers, -1))
    baseline = replace(CONTIGUOUS, plan=lambda: in_order) if view.current is None else CURRENT
    cells = max(view.layers * view.gpus * view.width, 0 if trace is None else trace.size)

    remark = ""
    ratio = metrics.get("evaluation_to_contiguous")
    if ratio is not None and outcome.method != CONTIGUOUS.method:
        remark = f"On held-out tokens, the cost is {versus(ratio, 1)} that of {CONTIGUOUS.name}."
    counts_pairs = outcome.objective in ("affinity", "max_link")
    is_top_k = trace is not None and min(trace.shape[1:]) > 1
    if counts_pairs and is_top_k and view.fields.workload.pairs != "all":
        remark = _top_k_remark(view, plan, in_order)

    details = [
        ("balance", f"max/mean load of {metrics['peak_to_average']:.2f}, averaged over the layers")
    ]
    if (hops := metrics.get("hops_per_token")) is not None:
        details.append(("hops", Aside(f"{hops:.3g} per token, weighted by distance as in ExFlow")))
    return Headline(
        decision=decision_of(view, outcome),
        baselines=[baseline] if cells <= MAX_CELLS else [],
        is_too_large=cells > MAX_CELLS,
        comparative=COMPARATIVES[outcome.objective],
        remark=remark,
        details=details,
    )


def _top_k_remark(view: View, plan: Placement, in_order: Placement) -> str:
    """Return the gain in the traffic from a token's first expert to all of the next layer."""
    routing = view.evaluation or view.profile
    layers = routing.records.swapaxes(0, 1)
    counts = [pair_counts(one[:, :1], other, view.experts) for one, other in pairwise(layers)]
    routing = replace(routing, given_transitions=np.array(counts))
    own, base = (layer_costs(view, routing, p.by_gpu(view)).sum() for p in (plan, in_order))

    token = "each held-out token" if view.evaluation else "each token"
    return (
        f"The table counts only a token's first expert. For all {layers.shape[2]} experts of "
        f"{token}, the cost is {versus(own, base)} that of {CONTIGUOUS.name}; "
        "`workload.pairs: all` plans for them."
    )
