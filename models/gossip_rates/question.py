"""The rows that restate an instance in its answer, and the fields that its objective ignores."""

from collections.abc import Iterator

from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import counted, readable
from planner.models.gossip_rates.fields import SYNCHRONOUS, Budget, Fields
from planner.models.gossip_rates.view import NetworkView

_LATENCIES = ("topology.latency", "topology.edges[*].latency", "cluster.links[*].latency")
_BANDWIDTHS = ("topology.bandwidth", "topology.edges[*].bandwidth", "topology.workers[*].nic_rate")
_TRANSFER = ("message_size", "model", "duplex", *_BANDWIDTHS, "cluster.links[*].trunk")


def question(fields: Fields, view: NetworkView) -> Iterator[tuple[str, str]]:
    """Yield the network, the algorithm, the duration of an exchange, and the limits."""
    pairs = "routed pair" if fields.overlay == "complete" else "edge"
    yield "network", f"{counted(view.nodes, 'worker')}, {counted(view.edges, pairs)}"
    objective = fields._marked(f"`{fields.objective}`", "objective", "algorithm")
    yield "objective", objective + (f" for `{fields.algorithm}`" if fields.algorithm else "")
    if fields.message_size is not None and view.edges:
        extremes = (view.duration.min(), view.duration.max())
        times = " to ".join(dict.fromkeys(readable(float(time), DURATION) for time in extremes))
        duplex = fields._marked(f"{fields.duplex} duplex", "duplex")
        turns = "; a worker makes one at a time" if fields.objective in SYNCHRONOUS else ""
        yield "exchange", f"{readable(fields.message_size, SIZE)} in {times}, {duplex}{turns}"
    if fields.objective not in SYNCHRONOUS:
        yield "budget", ", ".join(_budgets(fields, view))
    elif view.min_eigenvalue is not None:
        yield "eigenvalues", fields._marked(f"at least {view.min_eigenvalue:.3g}", "min_eigenvalue")


def _budgets(fields: Fields, view: NetworkView) -> Iterator[str]:
    budget, period = fields.budget, "second" if view.unit == "1/s" else "unit of time"
    for limit, words in (
        (view.total, fields._marked(f"a total cost of {{:g}} per {period}", "budget.total")),
        (budget.node, "each worker exchanges with {:g} at a time"),
        (budget.link, "one exchange at a time per edge"),
        (budget.bandwidth, fields._marked("within the bandwidths", "budget.bandwidth")),
        (budget.matching, "rounds of matchings"),
        (budget.clock, f"each worker calls {{:g}} per {period}"),
        (budget.edges, "{} of the optional edges"),
    ):
        if limit:
            yield words.format(limit)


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
