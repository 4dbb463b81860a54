"""The rows that restate an instance in its answer, and the fields that its objective ignores."""

from collections.abc import Iterator

from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import counted, readable
from planner.models.gossip_rates.input.fields import SYNCHRONOUS, Budget, Fields
from planner.models.gossip_rates.view import NetworkView

_LATENCIES = ("topology.latency", "topology.edges[*].latency", "cluster.links[*].latency")
_BANDWIDTHS = ("topology.bandwidth", "topology.edges[*].bandwidth", "topology.workers[*].nic_rate")
_TRANSFER = ("message_size", "model", "duplex", *_BANDWIDTHS, "cluster.links[*].trunk")
_OBJECTIVES = {
    "fastest_mixing": "the fastest averaging, by algebraic connectivity",
    "edge_selection": "the links with the highest algebraic connectivity",
    "gradient_rate": "the most gradient steps that the exchanges keep up with",
    "fewest_messages": "the least communication per gradient step",
    "total_resistance": "the least effective resistance between all pairs",
    "fdla": "the fastest convergence per round, with any weights",
    "fmmc": "the fastest convergence per round, with non-negative weights",
}


def question(fields: Fields, view: NetworkView) -> Iterator[tuple[str, str]]:
    """Yield the network, the objective, the duration of an exchange, the limits and defaults."""
    links = counted(view.edges, "link")
    if fields.overlay == "complete":
        links = f"{counted(view.edges, 'route')}, one for each pair"
    yield "network", f"{counted(view.nodes, 'worker')}, {links}"

    meaning = _OBJECTIVES[fields.objective]
    if fields.algorithm:
        yield "objective", f"{meaning}, for `{fields.algorithm}`"
    else:
        yield "objective", f"{meaning} (`{fields.objective}`)"

    if fields.message_size is not None and view.edges:
        extremes = (view.duration.min(), view.duration.max())
        times = " to ".join(dict.fromkeys(readable(float(time), DURATION) for time in extremes))
        yield "exchange", f"{readable(fields.message_size, SIZE)} in {times}"
    if fields.objective not in SYNCHRONOUS and (budgets := list(_budgets(fields, view))):
        yield "budget", ", ".join(budgets)
    yield "assumed", "; ".join(_assumptions(fields, view))


def _budgets(fields: Fields, view: NetworkView) -> Iterator[str]:
    """Yield the limits that the user has stated."""
    budget = fields.budget
    if view.total and fields._is_written("budget.total"):
        yield _total(view)
    if budget.node:
        yield f"{_exchanges(budget.node)} at a time per worker"
    if budget.link:
        yield "1 exchange at a time per link"
    if budget.bandwidth:
        yield "within the bandwidths"
    if budget.matching:
        yield "rounds of disjoint pairs"
    if budget.clock:
        yield f"each worker calls a peer at a rate of {budget.clock:g} per {_period(view)}"
    if budget.edges:
        yield f"at most {counted(budget.edges, 'optional link')}"


def _assumptions(fields: Fields, view: NetworkView) -> Iterator[str]:
    yield "workers agree once the squared error has fallen to a millionth"
    if fields.message_size is not None:
        yield f"{fields.duplex} duplex"

    if fields.objective in SYNCHRONOUS:
        if fields.message_size is not None:
            yield "a worker makes one exchange at a time"
        if view.min_eigenvalue is not None:
            yield f"eigenvalues of the mixing matrix of at least {view.min_eigenvalue:.3g}"
        return

    if view.total and not fields._is_written("budget.total"):
        yield f"a budget of {_total(view)}"
    if fields.objective == "fewest_messages" and (view.cost == 1).all():
        yield "an exchange costs 1"
    if fields.message_size is None:
        yield "an exchange lasts one time unit"
    if not fields.budget.matching:
        yield "no waiting for busy peers"


def _total(view: NetworkView) -> str:
    if (view.cost == 1).all():
        return f"{_exchanges(view.total or 0)} per {_period(view)} in total"
    return f"{view.total:g} per {_period(view)} for the cost of all exchanges"


def _exchanges(number: float) -> str:
    return "1 exchange" if number == 1 else f"{number:,g} exchanges"


def _period(view: NetworkView) -> str:
    return "second" if view.unit == "1/s" else "time unit"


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
