"""The fields that the objective and the budget of an instance ignore."""

from collections.abc import Iterator

from planner.models.gossip_rates.input.fields import SYNCHRONOUS, Budget, Fields
from planner.models.gossip_rates.view import NetworkView

_LATENCIES = ("topology.latency", "topology.edges[*].latency", "cluster.links[*].latency")
_BANDWIDTHS = ("topology.bandwidth", "topology.edges[*].bandwidth", "topology.workers[*].nic_rate")
_TRANSFER = ("message_size", "model", "duplex", *_BANDWIDTHS, "cluster.links[*].trunk")
_COSTS = "topology.edges[*].cost"
_CONCURRENCY = "topology.workers[*].concurrency"
_ROUND_CONCURRENCY = ("budget.node", "budget.concurrent_rounds", _CONCURRENCY)


def unused(fields: Fields, view: NetworkView) -> Iterator[tuple[str, str]]:
    """Yield the path of each field that has no effect, and the reason.

    Such a field changes neither the plan, its objective nor its time to consensus.
    """
    # The fields that only set the duration of an exchange. Latencies do more in an overlay with
    # costs: they choose the routes, and with them the costs of the pairs.
    latencies_set_costs = fields.overlay == "complete" and (view.cost != 1).any()
    timing = _TRANSFER if latencies_set_costs else (*_TRANSFER, *_LATENCIES)

    if fields.message_size is None:
        for path in (*timing, "budget.bandwidth"):
            yield path, "without `message_size`, every exchange lasts one unit of time"
    elif edges := getattr(fields.topology, "edges", ()):
        for name in ("latency", "bandwidth"):
            if all(getattr(edge, name) is not None for edge in edges):
                yield f"topology.{name}", f"every edge has its own `{name}`"

    if fields.objective in SYNCHRONOUS:
        budgets = [f"budget.{name}" for name in Budget.model_fields]
        used = () if view.round_concurrency is None else _ROUND_CONCURRENCY
        for path in (*budgets, _COSTS, _CONCURRENCY, "topology.workers[*].clock"):
            if path not in used:
                yield path, "synchronous weights have no budget"
        return

    limits_time = view.concurrency is not None or fields.budget.link
    if fields.message_size is not None and not limits_time:
        needed_for_bandwidth = _TRANSFER if fields.budget.bandwidth else ()
        for path in timing:
            if path not in needed_for_bandwidth:
                yield path, _why_durations_are_unused(fields)

    if view.concurrency is None:
        yield _CONCURRENCY, "`budget.node` is not given"
    if view.total is None:
        yield _COSTS, "`budget.total` is not given"


def _why_durations_are_unused(fields: Fields) -> str:
    # Neither of these two objectives accepts a limit on time.
    if fields.objective == "edge_selection":
        return "a selected edge exchanges at its `max_rate`"
    reason = "the duration of an exchange counts only under a limit such as `budget.node: 1`"
    if fields.objective == "fewest_messages":
        reason += " with `objective: gradient_rate`"
    return reason
