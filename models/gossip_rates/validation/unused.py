"""The fields that the objective and the budget of an instance ignore."""

from collections.abc import Iterator

from planner.models.gossip_rates.input.fields import SYNCHRONOUS, Budget, Fields
from planner.models.gossip_rates.view import NetworkView

_LATENCIES = ("topology.latency", "topology.edges[*].latency", "cluster.links[*].latency")
_BANDWIDTHS = ("topology.bandwidth", "topology.edges[*].bandwidth", "topology.workers[*].nic_rate")
_TRANSFER = ("message_size", "model", "duplex", *_BANDWIDTHS, "cluster.links[*].trunk")


def unused(fields: Fields, view: NetworkView) -> Iterator[tuple[str, str]]:
    """Yield the fields that change neither the plan, its objective nor its time to consensus."""
    # Latencies choose the routes of an overlay, and with them the costs of its pairs.
    are_routed = fields.overlay == "complete" and (view.cost != 1).any()
    timing = _TRANSFER if are_routed else (*_TRANSFER, *_LATENCIES)
    costs, concurrency = "topology.edges[*].cost", "topology.workers[*].concurrency"
    if fields.message_size is None:
        reason = "without `message_size`, every exchange lasts one unit of time"
        yield from ((path, reason) for path in (*timing, "budget.bandwidth"))
    elif edges := getattr(fields.topology, "edges", ()):
        for name in ("latency", "bandwidth"):
            if all(getattr(edge, name) is not None for edge in edges):
                yield f"topology.{name}", f"every edge has its own `{name}`"
    if fields.objective in SYNCHRONOUS:
        budgets = (f"budget.{name}" for name in Budget.model_fields)
        paths = (*budgets, costs, concurrency, "topology.workers[*].clock")
        yield from ((path, "synchronous weights have no budget") for path in paths)
        return
    if fields.message_size is not None and view.concurrency is None and not fields.budget.link:
        used = _TRANSFER if fields.budget.bandwidth else ()
        reason = "the duration of an exchange counts only under a limit such as `budget.node: 1`"
        if fields.objective == "edge_selection":  # It refuses that limit.
            reason = "a selected edge exchanges at its `max_rate`"
        yield from ((path, reason) for path in timing if path not in used)
    if view.concurrency is None:
        yield concurrency, "`budget.node` is not given"
    if view.total is None:
        yield costs, "`budget.total` is not given"
