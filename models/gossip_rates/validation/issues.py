"""Input validation of gossip instances: the error codes, and the order of the checks.

The schema has already checked each field alone. `find_issues` checks the fields together. Each
error is an `Issue` with a code, the location in the input, a message and a suggested fix.

- `topology.py` checks that the graph, a generated `Family` or an `EdgeList`, is well formed.
  It also checks the *overlay*, which may let any two workers exchange over a path of edges.
- `budgets.py` checks that the budgets and rate limits suit the objective and each other.
- `edge_values.py` checks the bandwidths, costs and rates of the edges.
"""

from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.gossip_rates.input.fields import Family, Fields
from planner.models.gossip_rates.validation.budgets import (
    check_clocks,
    check_objective,
    check_selection,
)
from planner.models.gossip_rates.validation.edge_values import (
    check_bandwidths,
    check_magnitudes,
    check_parallel,
)
from planner.models.gossip_rates.validation.topology import (
    check_edge_list,
    check_family,
    check_overlay,
)

# For each code: its meaning, an example, and a suggested fix.
INPUT_ERRORS = {
    "edges-source": (
        "The topology has no edges, or has both `edges` and `edge_table`.",
        "neither of them",
        "Give exactly one.",
    ),
    "rates-crossed": (
        "The minimum rate of an edge exceeds its maximum.",
        "`min_rate: 2` with `max_rate: 1`",
        "Lower one or raise the other.",
    ),
    "nodes-few": (
        "The network has only one worker.",
        "`nodes: 1`",
        "Give at least two.",
    ),
    "selection-budget": (
        "`edge_selection` takes the number of edges and no other budget.",
        "`budget: {total: 1}`",
        "Give only `edges`.",
    ),
    "selection-rate": (
        "A candidate edge has no rate.",
        "no `max_rate`",
        "Give every edge its `max_rate`.",
    ),
    "parallel-least": (
        "Parallel edges are merged, and the `min_rate` of the discarded one would be lost.",
        "`min_rate: 0.1` on the costlier of two",
        "Give one edge with the combined values.",
    ),
    "rate-unbounded": (
        "An edge costs nothing, and only the total cost limits the rates.",
        "`cost: 0` with only `budget.total`",
        "Give a positive cost, or another limit.",
    ),
    "clock-rounds": (
        "Asynchronous clocks cannot be combined with rounds of matchings.",
        "`clock` and `matching`",
        "Leave one of them out.",
    ),
    "clock-least": (
        "Minimum rates are not supported with clocks.",
        "`min_rate` with `clock`",
        "Leave one of them out.",
    ),
    "budget-unused": (
        "The objective does not depend on this limit.",
        "`fewest_messages` with `node: 1`",
        "Remove it, or use the objective `gradient_rate`.",
    ),
    "objective-mismatched": (
        "The objective does not suit `algorithm` or `min_eigenvalue`.",
        "`algorithm: dsgd` with `objective: fastest_mixing`",
        "Remove one of the two.",
    ),
    "overlay-size": (
        "There are too many workers for a complete overlay.",
        "`overlay: complete` with 2,000 workers",
        "Remove `overlay`, or use fewer workers.",
    ),
    "overlay-rate": (
        "Rate limits of edges are not supported with a complete overlay.",
        "`max_rate` with `overlay: complete`",
        "Remove the limit. To forbid a link, remove the link.",
    ),
}


def find_issues(instance: Fields) -> Iterator[Issue]:
    """Yield all validation errors; checks that build the graph run only if the others pass."""
    topology = instance.topology
    if isinstance(topology, Family):
        issues = [*check_family(topology), *check_overlay(instance)]
    else:
        issues = [*check_edge_list(topology), *check_overlay(instance)]

    # Only the first conflict with the objective is reported, as its fix may change the objective.
    issues += list(check_objective(instance))[:1]
    yield from issues
    if not issues:
        yield from _check_consistency(instance)


def _check_consistency(instance: Fields) -> Iterator[Issue]:
    """Yield the errors of an instance whose graph is well formed."""
    if len(instance.topology.names()) < 2:
        message = "gossip needs at least two workers"
        fix = "Give at least two nodes."
        yield Issue(code="nodes-few", loc=("topology", "nodes"), message=message, fix=fix)

    yield from check_bandwidths(instance)
    yield from check_selection(instance)
    yield from check_clocks(instance)
    yield from check_magnitudes(instance)
    yield from check_parallel(instance)
