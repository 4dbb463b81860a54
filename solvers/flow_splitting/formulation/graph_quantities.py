"""Linear expressions over the arc-flow program of a graph without hosts, which has one step."""

from collections.abc import Iterable, Mapping
from typing import Any

from planner.models.base.arrays import FloatArray
from planner.models.flow_splitting.view import View
from planner.models.topologies.fabrics.arrays import ArcNetwork
from planner.solvers.flow_splitting.formulation.steps import StepModel


def quantities(view: View, model: StepModel, utilisations: Iterable[Any]) -> dict[str, list[Any]]:
    """Return the entries of `share` and `utilisation`; 0 where the program has no variable.

    `utilisations` has an expression for each row of `model.capacity`, in their order.
    """
    assert view.network is not None
    arcs = range(len(view.network.rate))
    flows = range(len(view.steps[0].flows.crossing_ids))
    utilisation_of = dict(zip(model.capacity, utilisations, strict=True))
    return {
        "share": [model.shares.get((flow, arc), 0) for flow in flows for arc in arcs],
        "utilisation": [utilisation_of.get(arc, 0) for arc in arcs],
    }


def mean_path_length(network: ArcNetwork, sizes: FloatArray, shares: Mapping[Any, Any]) -> Any:
    """Return a multiple of the traffic's mean latency, or without latencies of its hops.

    `shares` has the variables by (position in `sizes`, arc).
    """
    from planner.solvers.engines.pulp_model import weighted_sum

    latency = network.latency
    lengths = (latency / latency.max()).tolist() if latency.any() else [1.0] * len(latency)
    weights = (sizes / sizes.mean()).tolist()
    return weighted_sum(
        (share, weights[flow] * lengths[arc]) for (flow, arc), share in shares.items()
    )
