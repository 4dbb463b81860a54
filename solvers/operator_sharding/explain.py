"""Explains a plan, for `planner explain`.

The explanation has four parts: whether the memory limit is binding, the slowest reshardings, the
reasons for the placements of the largest parameters, and the next best signatures of the slowest
operators. Items that differ only in their layer are reported together.

Placements are written with `S0` (split along axis 0), `B` (replicated) and `P` (partial sum). Items
are grouped by `role_of(name)`, which is the name without its layer number.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

from planner.models.base.evaluation import Reason
from planner.models.base.quantities import DURATION, SIZE, Dimension
from planner.models.base.readable import counted, readable
from planner.models.operator_sharding.certificate import (
    AnyCertificate,
    Eliminated,
    Leaf,
    MessageCertificate,
)
from planner.models.operator_sharding.evaluate import read_plan
from planner.models.operator_sharding.input.named import role_of
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.layouts import text
from planner.models.operator_sharding.plan import SignaturePlan, StagePlan
from planner.models.operator_sharding.stages import offers
from planner.models.operator_sharding.step import Sharding
from planner.solvers.operator_sharding.alternatives import Alternative, Alternatives, alternatives

REASONS = {
    "dear-resharding": (
        "One of the slowest reshardings, with its collectives (`planner explain`).",
        "gradient of `w1` from `P` to `S0`",
    ),
    "placement-decided": (
        "The reason for the placement of one of the largest parameters.",
        "replicated, since sharding adds all-gathers",
    ),
    "next-signature": (
        "The next best sharding of one of the slowest operators, or another number of stages.",
        "`f` instead of `t` adds 240 us",
    ),
}

MAX_GROUPS = 4
"""The number of groups that each part of the explanation shows."""
# The words for each cause that `Alternatives.decision` gives for a parameter's placement.
_PLACEMENT_REASONS = {
    "gather": "this needs the least all-gather time",
    "update": "this needs the least time to distribute updated weights",
    "memory": "the memory limit requires it",
    "tie": "an alternative is equally fast",
    "pin": "it is pinned",
    "no_choice": "axis lengths and policy allow no other shard size",
    "nothing": "this is not the best placement",
}


def explain(
    instance: OperatorSharding, plan: SignaturePlan | StagePlan, certificate: AnyCertificate | None
) -> list[Reason]:
    """Return the most important reasons. The export `plan-json` lists all alternatives."""
    # A `StagePlan` only divides the layers of a graph neural network into pipeline stages.
    if isinstance(plan, StagePlan):
        return list(_other_stage_counts(instance, plan))

    sharding, violations = read_plan(instance.view, plan)
    if violations:
        return []
    reasons = [*_binding_memory(sharding, certificate), *_slowest_reshardings(sharding)]

    analysis = alternatives(instance, sharding)
    if analysis is not None:
        reasons += _largest_parameters(sharding, analysis)
        reasons += _slowest_operators(sharding, analysis)
    return reasons


def _other_stage_counts(instance: OperatorSharding, plan: StagePlan) -> Iterator[Reason]:
    """Yield the time and traffic of an epoch for each number of stages that the plan rejects."""
    if not instance.pipeline:
        return
    for stages, epoch in offers(instance).items():
        if stages != len(plan.layers):  # `plan.layers` has an entry per stage.
            yield Reason(
                code="next-signature",
                constraint="model.gnn.pipeline",
                where=f"{counted(stages, 'stage')} of {counted(epoch.parts, 'part')}",
                message=f"An epoch would take {readable(epoch.seconds, DURATION)} and send "
                f"{readable(epoch.volume, SIZE)}.",
            )


@dataclass(frozen=True)
class _Group[T]:
    """Similar items of several layers."""

    members: list[T]
    weight: float

    @property
    def example(self) -> T:
        """The middle member, since the first and last layers are the least typical."""
        return self.members[len(self.members) // 2]

    def label(self, example_name: str) -> str:
        if len(self.members) == 1:
            return example_name
        return f"{example_name} and {len(self.members) - 1} similar"


def _heaviest_groups[T](
    items: Iterable[T], *, key: Callable[[T], object], weight: Callable[[T], float]
) -> list[_Group[T]]:
    """Group the items by key, and return the groups with the largest total weight."""
    by_key = defaultdict(list)
    for item in items:
        by_key[key(item)].append(item)
    groups = [_Group(members, sum(map(weight, members))) for members in by_key.values()]
    return sorted(groups, key=lambda group: -group.weight)[:MAX_GROUPS]


def _memory_price(certificate: AnyCertificate | None) -> float | None:
    """Return the Lagrange multiplier of memory in seconds per byte, if the proof has just one."""
    # A `MessageCertificate` has one multiplier. `Eliminated` lists the nodes of a branch-and-bound
    # tree in `cases`, root first, with one multiplier per leaf.
    if isinstance(certificate, MessageCertificate):
        return certificate.price
    if isinstance(certificate, Eliminated) and certificate.cases:
        root = certificate.cases[0]
        if isinstance(root, Leaf):
            return root.price
    return None


def _binding_memory(sharding: Sharding, certificate: AnyCertificate | None) -> Iterator[Reason]:
    # The limit is binding if the proof had to put a price on memory, or to branch.
    limit = sharding.view.limit  # Bytes per device; `None` without a limit.
    price = _memory_price(certificate)
    has_branched = isinstance(certificate, Eliminated) and len(certificate.cases) > 1
    if limit is None or not (price or has_branched):
        return

    memory = sharding.memory()
    breakdown = ", ".join(f"{name} {readable(size, SIZE)}" for name, size in memory.items())
    message = f"{readable(sum(memory.values()), SIZE)} of {readable(limit, SIZE)}: {breakdown}."
    if price:
        gain = readable(price * limit / 100, DURATION)
        message += f" 1 % more memory lowers the bound by at most {gain}."
    yield Reason(
        code="memory-binds", constraint="limits.memory", where="every device", message=message
    )


def _slowest_reshardings(sharding: Sharding) -> Iterator[Reason]:
    view = sharding.view
    # A move reshards one tensor by the collectives in its `path`. Its `exposed` seconds are those
    # that do not overlap with compute.
    exposed_moves = [move for move in sharding.moves(view.tensors.values()) if move.exposed]
    groups = _heaviest_groups(
        exposed_moves,
        key=lambda move: (role_of(move.tensor.name), move.phase, move.path),
        weight=lambda move: move.exposed,
    )
    for group in groups:
        move = group.example
        summary = f"{move.phase.capitalize()} from `{text(move.source)}` to `{text(move.target)}`"
        if move.times > 1:
            summary += ", twice"

        steps = [step for step in move.path or () if step.seconds]
        slowest = max(steps, key=lambda step: step.seconds)
        collectives = ", then ".join(
            f"{step.collective} of {readable(step.sent, SIZE)} along "
            f"`{view.mesh[step.dimension].name}` ({readable(step.seconds, DURATION)})"
            for step in steps
        )
        yield Reason(
            code="dear-resharding",
            constraint=f"topology.dimensions[{slowest.dimension}]",
            where=group.label(move.tensor.name),
            message=f"{summary}: {collectives}; {readable(group.weight, DURATION)} in total.",
        )


def _largest_parameters(sharding: Sharding, analysis: Alternatives) -> Iterator[Reason]:
    view = sharding.view
    groups = _heaviest_groups(
        view.parameters,
        key=lambda tensor: (role_of(tensor.name), tensor.shape, sharding.chosen[tensor]),
        weight=lambda tensor: tensor.size,
    )
    for group in groups:
        parameter = group.example
        placement = sharding.chosen[parameter]
        is_replicated = placement == view.everywhere
        # The alternative is the best placement with another shard size; `None` if there is none.
        cause, alternative = analysis.decision(parameter)

        message = "Replicated" if is_replicated else f"Stored as `{text(placement)}`"
        message += f"; {_PLACEMENT_REASONS[cause]}"
        if alternative is None:
            message += "."
        else:
            message += f": {_effect(alternative)}"
            if is_replicated and view.limit is None:
                message += " There is no `limits.memory` to favour a smaller shard."

        yield Reason(
            code="placement-decided",
            constraint={"memory": "limits.memory", "pin": "pin"}.get(cause, "model"),
            where=group.label(parameter.name),
            message=message,
        )


def _slowest_operators(sharding: Sharding, analysis: Alternatives) -> Iterator[Reason]:
    groups = _heaviest_groups(
        sharding.view.nodes,
        # The `form` holds an operator's kind and shapes.
        key=lambda node: (role_of(node.name), node.form, sharding.chosen[node]),
        weight=lambda node: sharding.work(node).compute,
    )
    runners_up = analysis.runners_up([group.example for group in groups])
    for group, runner_up in zip(groups, runners_up, strict=True):
        if runner_up.other_split is None:
            continue
        node = group.example
        yield Reason(
            code="next-signature",
            constraint="model",
            where=group.label(node.name),
            message=f"`{node.form.equation}` runs as `{text(sharding.chosen[node])}`. "
            f"In {node.name}, {_effect(runner_up.other_split)}",
        )


def _effect(alternative: Alternative) -> str:
    """Return a sentence such as "`S0` adds 2 ms and saves 1 GB, all else unchanged"."""
    # `seconds` and `memory` are differences from the plan.
    effect = _signed(alternative.seconds, DURATION)
    if alternative.memory:
        effect += f" and {_signed(alternative.memory, SIZE)}"
    others = "re-optimised, ignoring memory" if alternative.memory is None else "unchanged"
    return f"`{text(alternative.layout)}` {effect}, all else {others}."


def _signed(value: float, dimension: Dimension) -> str:
    verb = "saves" if value < 0 else "adds"
    return f"{verb} {readable(abs(value), dimension)}"
