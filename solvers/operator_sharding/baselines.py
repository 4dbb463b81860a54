"""Baselines: data parallelism, FSDP, Megatron-LM's layouts, and two greedy heuristics.

A baseline is built in two steps:

1. Each operator gets the baseline's *target* signature or, if pins or uneven shards rule that out,
   the nearest allowed one. `propagate` has no targets, and takes the cheapest signature given the
   earlier operators.
2. Variable elimination finds the fastest placements of parameters and optimizer state among those
   that the baseline allows.

Baselines respect the pins and the user's policy on allowed layouts, but ignore the memory limit.
"""

import functools
import math
from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.operator_sharding import frameworks, layouts
from planner.models.operator_sharding.graph import Node, Tensor
from planner.models.operator_sharding.input.fields import Policy
from planner.models.operator_sharding.input.named import role_of
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.layouts import Layout
from planner.models.operator_sharding.strategy import batch_letters
from planner.models.operator_sharding.tables.costs import Costs, Memo, Point, Variable
from planner.models.operator_sharding.tables.factors import Region
from planner.models.operator_sharding.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.operator_sharding.elimination import Elimination

NAMES = (
    "fully_sharded", "data_parallel", "megatron", "megatron_sequence", "propagate", "per_dimension"
)  # fmt: skip

# The distance of a signature from its target. In each mesh dimension that differs, replication is
# nearer than another split. An unusual order of splits only breaks ties.
_REPLICATED_DISTANCE = 4
_OTHER_SYMBOL_DISTANCE = 5
_OUT_OF_ORDER_DISTANCE = 0.5

_TIME_ONLY = 0.0
"""The price of memory at which variable elimination minimises the time alone."""
_MAX_JOINT_READERS = 4
"""`per_dimension` costs at most this many readers of a tensor jointly, to keep its tables small."""


def refuses(name: str, instance: OperatorSharding) -> str | None:
    """Say why a baseline has no layout for an instance."""
    if name in frameworks.MEGATRON and not frameworks.supports_instance(name, instance):
        return "it needs a dense `model.transformer`"
    return None


def cannot_run(name: str, instance: OperatorSharding) -> str | None:
    """Say why a baseline has no layout, or why Megatron-LM could not run the one named after it.

    The nearest allowed layout may still serve as a warm start, but must not be reported as theirs.
    """
    refusal = refuses(name, instance)
    if refusal or name not in frameworks.MEGATRON:
        return refusal

    view = instance.view
    for owner in _distinct_owners(view):
        allowed = view.domain(owner)
        if any(view.expresses(name, owner, option, is_state=False) for option in allowed):
            continue
        cause = "its pin" if owner in view.pins else "this mesh and policy (shards must be even)"
        return f"Megatron-LM's layout of `{owner.name}` is not possible with {cause}"
    return None


def _distinct_owners(view: View) -> Iterator[Node | Tensor]:
    """Return the operators and parameters, but only the first of those that layers repeat."""
    owners: list[Node | Tensor] = [*view.nodes, *view.parameters]
    first_by_kind = {}
    for owner in reversed(owners):  # Earlier owners overwrite later ones.
        first_by_kind[_kind(owner, view.domain(owner))] = owner
    return reversed(first_by_kind.values())


def _kind(owner: Node | Tensor, domain: tuple[Layout, ...]) -> tuple[str, int]:
    """Return a key that is equal for the same operator or parameter in identical layers.

    These share their *role*, which is the name without the layer number, and the very same
    *domain*, which is the tuple of allowed layouts.
    """
    return role_of(owner.name), id(domain)


def layout(name: str, instance: OperatorSharding) -> Point | None:
    """Return the plan of a baseline; `None` if it does not produce a partial sum that is pinned.

    `costs` has a *variable* for each operator, parameter and optimizer state. Its *value* is an
    index into its domain. A `Point` has the values of all variables, with their time and memory.
    """
    costs = instance.costs
    signatures = _choose_signatures(costs, _targets(name, instance))
    banned = _banned_placements(name, instance)

    with_fixed_signatures = costs.fixed(signatures)
    values = Elimination(with_fixed_signatures).solve(_TIME_ONLY, Region(banned=banned))
    if values is None:
        return None

    # In that smaller problem, each operator has the single value 0. Put its real value back.
    return costs.point([signatures.get(index, value) for index, value in enumerate(values)])


def _targets(name: str, instance: OperatorSharding) -> dict[Node, Layout]:
    """Return the signature that a baseline prescribes for each operator, if it does."""
    view = instance.view
    if name == "propagate":
        return {}

    if name in frameworks.MEGATRON:
        sequence_parallel = name == "megatron_sequence"
        return {
            node: frameworks.megatron_signature(
                role_of(node.name), view.sizes, sequence_parallel=sequence_parallel
            )
            for node in view.nodes
        }

    if name == "per_dimension":
        return _targets_per_dimension(instance)

    # Data parallelism and FSDP split the batch along every mesh dimension.
    return {
        node: layouts.in_order([letter] * len(view.sizes))
        for node, letter in batch_letters(view).items()
    }


def _targets_per_dimension(instance: OperatorSharding) -> dict[Node, Layout]:
    """Solve each mesh dimension on its own, and join the symbols of each operator to a layout."""
    view = instance.view
    by_dimension = [_solve_dimension(instance, index) for index in range(len(view.sizes))]
    if not all(by_dimension):  # Some dimension has no solution.
        return {}

    symbols_by_operator = zip(*by_dimension, strict=False)
    signatures = map(layouts.in_order, symbols_by_operator)
    return dict(zip(view.nodes, signatures, strict=False))


def _solve_dimension(instance: OperatorSharding, dimension: int) -> list[str]:
    """Return each operator's best symbol on a mesh of only this dimension; empty if that fails."""
    view = instance.view
    mesh = instance.topology.model_copy(update={"dimensions": (view.mesh[dimension],)})
    # Keep only the policy on whether a replicated tensor may become a partial sum.
    policy = Policy(to_partial=instance.policy.to_partial)
    pins = {owner.name: layouts.symbols(pin)[dimension] for owner, pin in view.pins.items()}
    costs = instance.changed(topology=mesh, pin=pins, policy=policy).costs

    elimination = Elimination(costs.relaxed(max_readers=_MAX_JOINT_READERS))
    if not elimination.is_narrow:  # Its tables would exceed their size limits.
        return []
    values = elimination.solve(_TIME_ONLY, Region())
    if values is None:
        return []

    best_symbols = []
    for variable, value in zip(costs.variables, values, strict=True):
        if isinstance(variable.owner, Node):
            (symbol,) = layouts.symbols(variable.domain[value])
            best_symbols.append(symbol)
    return best_symbols


def _choose_signatures(costs: Costs, targets: dict[Node, Layout]) -> dict[int, int]:
    """Return the value of each operator's variable, chosen in the order of the graph."""
    memo = Memo()
    chosen: dict[int, int] = {}
    for index, variable in enumerate(costs.variables):
        if not isinstance(variable.owner, Node):
            continue
        seconds = _seconds_given_earlier(costs, index, chosen, memo)
        target = targets.get(variable.owner)
        if target is None:
            chosen[index] = int(seconds.argmin())
            continue

        # Identical operators share their domain, so the distances are cached by its identity.
        key = (id(variable.domain), target)
        distances = memo.once(key, _distances, variable.domain, target)
        cannot_reshard_operands = np.isinf(seconds)
        chosen[index] = int(np.where(cannot_reshard_operands, np.inf, distances).argmin())
    return chosen


def _seconds_given_earlier(
    costs: Costs, index: int, chosen: dict[int, int], memo: Memo
) -> FloatArray:
    """Return the seconds of each signature of an operator, with the resharding of its operands."""
    seconds = costs.variables[index].seconds.copy()
    for term_index in costs.incident_terms[index]:
        # A term is the cost of resharding one tensor: `table[from placement, to placement]`.
        # `rows` and `columns` map the values of the source and reader variables to these indices.
        term = costs.terms[term_index]
        source, rows = term.source.variable, term.source.positions
        for reader, columns in term.readers:
            if reader != index or term.is_memory:
                continue
            if source == index:
                # An input or a pinned tensor has no variable, so its reader stands in as the
                # source, and `rows` has the fixed placement for each of the reader's values.
                seconds += term.table[rows, columns]
            elif source in chosen:
                seconds += term.table[rows[chosen[source]], columns]
            else:
                # The source is still undecided, as for a parameter, so assume its cheapest row.
                column_minima = memo.once(id(term.table), _column_minima, term.table)
                seconds += column_minima[columns]
    return seconds


def _column_minima(table: FloatArray) -> FloatArray:
    return table.min(axis=0)


def _distances(signatures: tuple[Layout, ...], target: Layout) -> FloatArray:
    """Return how far each signature is from the target."""
    distances = []
    for signature in signatures:
        distance = 0.0 if layouts.is_in_order(signature) else _OUT_OF_ORDER_DISTANCE
        for (symbol, _), (target_symbol, _) in zip(signature, target, strict=True):
            if symbol != target_symbol:
                distance += _REPLICATED_DISTANCE if symbol == "B" else _OTHER_SYMBOL_DISTANCE
        distances.append(distance)
    return np.array(distances)


def _banned_placements(name: str, instance: OperatorSharding) -> frozenset[tuple[int, int]]:
    """Return the pairs (variable, value) of parameters and states that a baseline does not use."""
    memo = Memo()
    banned: set[tuple[int, int]] = set()
    for index, variable in enumerate(instance.costs.variables):
        if isinstance(variable.owner, Node):
            continue

        values: list[int] = []
        resident = variable.resident  # By value, the bytes on a device: least if fully sharded.
        if name in frameworks.MEGATRON:
            key = _kind(variable.owner, variable.domain)
            values = memo.once(key, _inexpressible_values, name, instance.view, variable)
        elif name == "fully_sharded" and not variable.is_state:
            values = np.flatnonzero(resident != resident.min()).tolist()
        elif name == "data_parallel" and not variable.is_state:
            values = np.flatnonzero(resident != resident.max()).tolist()
        banned.update((index, value) for value in values)
    return frozenset(banned)


def _inexpressible_values(framework: str, view: View, variable: Variable) -> list[int]:
    """Return the values that a framework cannot express, unless that would leave no value."""
    values = [
        value
        for value, placement in enumerate(variable.domain)
        if not view.expresses(framework, variable.owner, placement, is_state=variable.is_state)
    ]
    return values if len(values) < len(variable.domain) else []


def opening(instance: OperatorSharding, run: Run) -> None:
    """Report the fully sharded layout as an initial solution, if it fits."""
    point = layout("fully_sharded", instance)
    if point and math.isfinite(point.seconds) and point.memory <= instance.view.capacity:
        plan = instance.costs.plan(point.values)
        run.report("opening", answer=Answer(plan=plan, objective=point.seconds))


def _solve(name: str, instance: OperatorSharding, run: Run) -> Answer:
    point = layout(name, instance)
    if point is None:
        return Answer(notes=("This layout does not produce the partial sums that are pinned.",))
    return Answer(plan=instance.costs.plan(point.values), objective=point.seconds)


# The entry points of the methods.
fully_sharded = functools.partial(_solve, "fully_sharded")
data_parallel = functools.partial(_solve, "data_parallel")
megatron = functools.partial(_solve, "megatron")
megatron_sequence = functools.partial(_solve, "megatron_sequence")
propagate = functools.partial(_solve, "propagate")
per_dimension = functools.partial(_solve, "per_dimension")
