"""Layouts that people and other tools choose. They keep pins and policy, and ignore memory.

Where shards would be uneven or a pin is in the way, an operator gets the nearest signature. For
Megatron-LM such a layout only serves as a warm start: its methods return plans that it can run.
Optimizer state, and parameters that the layout leaves open, lie where they cost least.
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


def refuses(name: str, instance: OperatorSharding) -> str | None:
    """Say why a baseline has no layout for an instance."""
    if name.startswith("megatron") and not frameworks.is_for(name, instance):
        return "it needs a dense `model.transformer`"
    return None


def cannot_run(name: str, instance: OperatorSharding) -> str | None:
    """Say why a baseline has no layout, or none that the framework of its name can run."""
    if (why := refuses(name, instance)) or name not in frameworks.MEGATRON:
        return why
    view = instance.view
    owners: list[Node | Tensor] = [*view.nodes, *view.parameters]
    # Equal layers share their domain, so one of them stands for all.
    distinct = {(role_of(x.name), id(view.domain(x))): x for x in reversed(owners)}
    for owner in reversed(distinct.values()):
        if not any(view.expresses(name, owner, x, is_state=False) for x in view.domain(owner)):
            cause = (
                "its pin" if owner in view.pins else "this mesh and policy (shards must be even)"
            )
            return f"Megatron-LM's layout of `{owner.name}` is not possible with {cause}"
    return None


def layout(name: str, instance: OperatorSharding) -> Point | None:
    """Return the plan of a baseline; `None` where it does not reach a pinned partial sum."""
    costs, view, memo = instance.costs, instance.view, Memo()
    wishes = dict(zip(view.nodes, _wishes(name, instance), strict=False))
    fixed: dict[int, int] = {}
    for number, each in enumerate(costs.variables):
        if isinstance(each.owner, Node):
            score, wish = _after(costs, number, fixed, memo), wishes.get(each.owner)
            if wish is not None:
                distance = memo.once((id(each.domain), wish), _distance, each.domain, wish)
                score = np.where(np.isinf(score), np.inf, distance)
            fixed[number] = int(score.argmin())
    rest, banned = costs.fixed(fixed), set()
    for number, each in enumerate(costs.variables):
        if name in NAMES[:2] and number not in fixed and not each.is_state:
            held = each.resident.min() if name == "fully_sharded" else each.resident.max()
            banned |= {(number, value) for value in np.flatnonzero(each.resident != held).tolist()}
        if name in frameworks.MEGATRON and number not in fixed:
            key = (role_of(each.owner.name), id(each.domain))
            banned |= {(number, value) for value in memo.once(key, _foreign, name, view, each)}
    values = Elimination(rest).solve(0.0, Region(banned=frozenset(banned)))
    if values is None:
        return None
    return costs.point([fixed.get(number, value) for number, value in enumerate(values)])


def _foreign(framework: str, view: View, variable: Variable) -> list[int]:
    """Return the values of a variable that a framework cannot express, unless that is all."""
    found = [
        value
        for value, placement in enumerate(variable.domain)
        if not view.expresses(framework, variable.owner, placement, is_state=variable.is_state)
    ]
    return found if len(found) < len(variable.domain) else []


def _after(costs: Costs, number: int, fixed: dict[int, int], memo: Memo) -> FloatArray:
    """Return the seconds of each signature with the moves from what is there before it."""
    seconds = costs.variables[number].seconds.copy()
    for term in (costs.terms[each] for each in costs.touching[number]):
        source, rows = term.source
        for variable, columns in term.readers:
            if variable != number or term.is_memory:
                continue
            if source == number:
                seconds += term.table[rows, columns]
            elif source in fixed:
                seconds += term.table[rows[fixed[source]], columns]
            else:
                seconds += memo.once(id(term.table), term.table.min, 0)[columns]
    return seconds


def _distance(domain: tuple[Layout, ...], wish: Layout) -> FloatArray:
    """Return how far each signature is from a wish; repeating is nearer than another split."""
    return np.array(
        [
            sum((a != b) * (4 if a == "B" else 5) for (a, _), (b, _) in zip(x, wish, strict=True))
            + 0.5 * (not layouts.is_in_order(x))
            for x in domain
        ]
    )


def _wishes(name: str, instance: OperatorSharding) -> Iterator[Layout]:
    """Yield the signature that a baseline wants for each operator; none where it is greedy."""
    view = instance.view
    if name.startswith("megatron"):
        for node in view.nodes:
            yield frameworks.megatron(role_of(node.name), view.sizes, sequence=name != "megatron")
    elif name == "per_dimension":
        alone = [_alone(instance, at) for at in range(len(view.sizes))]
        yield from map(layouts.in_order, zip(*alone, strict=False))
    elif name != "propagate":
        for letter in batch_letters(view).values():
            yield layouts.in_order([letter] * len(view.sizes))


def _alone(instance: OperatorSharding, at: int) -> list[str]:
    """Return the best word of each operator on a mesh of one of the dimensions."""
    mesh = instance.topology.model_copy(update={"dimensions": instance.view.mesh[at : at + 1]})
    policy = Policy(to_partial=instance.policy.to_partial)
    pins = {owner.name: pin[at][0] for owner, pin in instance.view.pins.items()}
    costs = instance.changed(topology=mesh, pin=pins, policy=policy).costs
    steps = Elimination(costs.relaxed(4))
    values = steps.solve(0.0, Region()) if steps.is_narrow else None
    pairs = zip(costs.variables, values or (), strict=False)
    return [each.domain[value][0][0] for each, value in pairs if isinstance(each.owner, Node)]


def opening(instance: OperatorSharding, run: Run) -> None:
    """Report the fully sharded layout, if it fits."""
    point = layout("fully_sharded", instance)
    if point and math.isfinite(point.seconds) and point.memory <= instance.view.capacity:
        plan = instance.costs.plan(point.values)
        run.report("opening", answer=Answer(plan=plan, objective=point.seconds))


def _solve(name: str, instance: OperatorSharding, run: Run) -> Answer:
    point = layout(name, instance)
    if point is None:
        return Answer(notes=("This layout does not produce the partial sums that are pinned.",))
    return Answer(plan=instance.costs.plan(point.values), objective=point.seconds)


fully_sharded, data_parallel, megatron, megatron_sequence, propagate, per_dimension = (
    functools.partial(_solve, name) for name in NAMES
)
