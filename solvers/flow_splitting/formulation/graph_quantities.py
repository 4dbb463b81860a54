"""Linear expressions over the arc-flow program of a graph without hosts, which has one step."""

from typing import Any

from planner.models.flow_splitting.view import View
from planner.solvers.flow_splitting.formulation.steps import StepModel


def quantities(view: View, model: StepModel) -> dict[str, list[Any]]:
    """Return the entries of `share` and `utilisation`; 0 where a flow has no variable."""
    from planner.solvers.engines.pulp_model import weighted_sum

    assert view.network is not None
    rates = view.network.rate.tolist()
    _, _, sizes = view.steps[0].flows.crossing

    shares: list[Any] = [0] * (len(sizes) * len(rates))
    loads: list[list[tuple[Any, float]]] = [[] for _ in rates]
    for (flow, arc), share in model.shares.items():
        shares[flow * len(rates) + arc] = share
        loads[arc].append((share, float(sizes[flow]) / rates[arc]))
    return {"share": shares, "utilisation": list(map(weighted_sum, loads))}


def mean_path_length(view: View, model: StepModel) -> Any:
    """Return a multiple of the traffic's mean latency, or without latencies of its hops."""
    from planner.solvers.engines.pulp_model import weighted_sum

    assert view.network is not None
    latency = view.network.latency
    lengths = (latency / latency.max()).tolist() if latency.any() else [1.0] * len(latency)
    _, _, sizes = view.steps[0].flows.crossing
    weights = (sizes / sizes.mean()).tolist()
    return weighted_sum(
        (share, weights[flow] * lengths[arc]) for (flow, arc), share in model.shares.items()
    )
