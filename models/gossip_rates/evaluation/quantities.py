"""The quantities of a gossip plan that `constraints` can limit: each edge's rate or weight."""

from functools import partial

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import Evaluation
from planner.models.base.plan_quantity import Cells, Column, PlanQuantity
from planner.models.base.quantities import FREQUENCY
from planner.models.gossip_rates.input.fields import SYNCHRONOUS
from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.plan import GossipPlan, RatesPlan

_COLUMNS = {
    "worker": "either end of the edge",
    "peer": "the other end; an edge that matches in both directions counts once",
}


def _edge_cells(instance: GossipRates) -> Cells:
    """Return a cell for each direction of each edge."""
    view = instance.view
    names = list(instance.topology.names())
    worker, peer = np.concatenate([view.ends, view.ends[:, ::-1]]).T
    is_per_second = view.unit == "1/s" and view.objective not in SYNCHRONOUS
    return Cells(
        columns={"worker": Column(names, worker), "peer": Column(names, peer)},
        entry=np.tile(np.arange(view.edges), 2),
        dimension=FREQUENCY if is_per_second else None,
    )


def _edge_values(instance: GossipRates, plan: GossipPlan, _: Evaluation) -> FloatArray | None:
    if not isinstance(plan, RatesPlan) or len(plan.rate) != instance.view.edges:
        return None
    return plan.rate


def _refuses(name: str, instance: GossipRates, is_homogeneous: bool) -> tuple[str, str] | None:
    """Return why the SDP cannot take a constraint on the quantity `name`, and what works."""
    objective = instance.objective
    own_name = "weight" if objective in SYNCHRONOUS else "rate"
    if name != own_name:
        return f"a plan for `objective: {objective}` has no {name}s", f"Write `sum: {own_name}`."

    if objective == "edge_selection":
        fix = "Forbid an edge with `max_rate: 0`, or require it with a `min_rate`."
        return "`objective: edge_selection` takes no constraints", fix
    if instance.view.is_matching:
        fix = "Replace `budget.matching` by `budget.node: 1`, or give edges a `max_rate`."
        return "rounds of matchings take no constraints", fix
    if objective == "fewest_messages" and not is_homogeneous:
        message = "`objective: fewest_messages` chooses only ratios of rates, so limits must be 0"
        return message, "Write `objective: gradient_rate`, or compare two sums with `terms`."
    return None


QUANTITIES = (
    PlanQuantity(
        name="rate",
        meaning="Exchanges on an edge: in Hz with a `message_size`, and otherwise a bare number.",
        columns=_COLUMNS,
        cells=_edge_cells,
        values=_edge_values,
        refuses=partial(_refuses, "rate"),
    ),
    PlanQuantity(
        name="weight",
        meaning="The mixing weight of an edge, for `fdla` and `fmmc`.",
        columns=_COLUMNS,
        cells=_edge_cells,
        values=_edge_values,
        refuses=partial(_refuses, "weight"),
    ),
)
