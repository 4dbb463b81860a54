"""Verifies certificates of a lower bound on the step time, or of infeasibility.

The step time and the memory of a plan are sums of tables over variables, one for the sharding of
each operator and parameter. The main certificate is a branch-and-bound tree, in which each leaf
stands for a *region* of plans. A leaf relaxes the memory limit with a Lagrange multiplier, its
`price`. It likewise relaxes the *quotas* on its path, which limit how many variables take certain
values, with multipliers called `tolls`. Variable elimination then minimises the relaxed cost.

The elimination is implemented again here, so that verification does not rely on the solver's code.
"""

import math
from collections.abc import Sequence
from typing import NamedTuple

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import CheckedBound, Reason
from planner.models.base.quantities import SIZE
from planner.models.base.readable import limit, readable
from planner.models.base.refusals import refused
from planner.models.base.rounding import COMBINATORIAL, HUGE, lower, upper
from planner.models.operator_sharding.certificate import (
    AnyCertificate,
    Case,
    CountSplit,
    Eliminated,
    Leaf,
    MessageCertificate,
    NoPlanCertificate,
    StageCertificate,
    ValueSplit,
)
from planner.models.operator_sharding.evaluate import read_plan
from planner.models.operator_sharding.instance import OperatorSharding
from planner.models.operator_sharding.layouts import symbols
from planner.models.operator_sharding.stages import offers
from planner.models.operator_sharding.tables.costs import Costs
from planner.models.operator_sharding.tables.factors import (
    MAX_JOINED_ENTRIES,
    MAX_STORED_ENTRIES,
    Factor,
    Factors,
    Region,
    Scope,
)
from planner.models.operator_sharding.tables.messages import message_bound, message_count

REASONS = {
    "pins-unreachable": (
        "A pin requires a partial sum that no preceding operator can produce.",
        "`P` of the output of a norm",
    ),
}

_MIN_SLICED_ENTRIES = 1_000
"""From this size on, a result is computed slice by slice to save memory. A tuning value."""
_MAX_LISTED_PINS = 8


class _ShapeError(ValueError):
    """The certificate does not fit the instance."""


class _ReplayedLeaf(NamedTuple):
    """A leaf of the tree, with the recomputed quantities that its bound needs."""

    price: float | None
    """Seconds per byte; `None` if the leaf claims that none of its plans fits in memory."""
    minimum: float
    """The minimum of seconds + price x resident bytes + tolls, or of the bytes without a price.
    It is infinite if the region has no plan."""
    min_working: float
    """A lower bound on the bytes of the largest working set."""
    max_tolls: float
    """The most seconds of tolls that a plan within the quotas pays."""


def check_certificate(instance: OperatorSharding, certificate: AnyCertificate) -> CheckedBound:
    """Return what a certificate proves, recomputed without a solver."""
    if isinstance(certificate, StageCertificate) != (instance.pipeline is not None):
        return refused(
            "certificate-kind", "certificates of kind `stages` need `model.gnn.pipeline`"
        )

    try:
        if isinstance(certificate, NoPlanCertificate):
            return _check_infeasibility(instance, certificate)
        if isinstance(certificate, StageCertificate):
            fastest = min(epoch.seconds for epoch in offers(instance).values())
            bound = max_claim = lower(fastest, operations=16)
        elif isinstance(certificate, MessageCertificate):
            bound = max_claim = _bound_of_messages(instance, certificate)
        else:
            bound, max_claim = _bound_of_tree(instance, certificate)
    except _ShapeError as error:
        return refused("certificate-shape", str(error))

    if math.isinf(bound) or certificate.value > max_claim * (1 + COMBINATORIAL):
        where = f"step_time: claimed {certificate.value!r}, recomputed {bound!r}"
        return refused("certificate-value", where)
    source = "enumeration" if isinstance(certificate, StageCertificate) else "certificate"
    return CheckedBound.model_validate({"bounds": {"step_time": bound}, "source": source})


def _bound_of_messages(instance: OperatorSharding, certificate: MessageCertificate) -> float:
    costs = instance.costs
    messages = certificate.messages
    if len(messages) != message_count(costs) or (np.abs(messages) > HUGE).any():
        raise _ShapeError(f"expected {message_count(costs)} messages of at most {HUGE:g}")
    return message_bound(costs, messages, certificate.price, instance.view.capacity)


def _bound_of_tree(instance: OperatorSharding, certificate: Eliminated) -> tuple[float, float]:
    """Return the smallest bound of the leaves, rounded down, and the most that may be claimed.

    A plan that fits has resident bytes <= capacity - min_working. So in a leaf,

        seconds >= minimum - price x (capacity - min_working) - max_tolls.
    """
    capacity = instance.view.capacity

    # The number of floating-point operations determines how far a minimum is rounded down.
    operations = 64 + 2 * len(instance.costs.terms)
    for case in certificate.cases:
        if isinstance(case, CountSplit):
            operations += len(case.variables)

    bound = max_claim = math.inf
    for leaf in _replay_leaves(instance, certificate):
        if math.isinf(leaf.minimum):
            continue
        if leaf.price is None and leaf.minimum + leaf.min_working > capacity:
            continue

        # A leaf that wrongly claims that no plan fits proves only a bound of zero.
        minimum = 0.0 if leaf.price is None else leaf.minimum
        credit = leaf.max_tolls
        if leaf.price:
            credit += leaf.price * (capacity - leaf.min_working)
        bound = min(bound, max(0.0, lower(minimum, operations) - credit))
        max_claim = min(max_claim, max(0.0, minimum * (1 + COMBINATORIAL) - credit))
    return bound, max_claim


def _replay_leaves(instance: OperatorSharding, certificate: Eliminated) -> list[_ReplayedLeaf]:
    """Check that the tree covers all plans, and repeat the elimination of each leaf."""
    costs = instance.costs.relaxed(certificate.readers)
    factors = Factors(costs)
    order = certificate.order.tolist()
    if sorted(order) != [variable for variable, size in enumerate(factors.sizes) if size > 1]:
        raise _ShapeError("the order does not contain every variable exactly once")
    if max(map(factors.entries, factors.scopes)) > MAX_STORED_ENTRIES:
        raise _ShapeError("a tensor has too many consumers for a joint table")

    # The tree is listed in preorder, so each of its nodes belongs to the region atop the stack.
    stack = [Region()]
    leaves = []
    for case in certificate.cases:
        if not stack or not _is_well_formed(case, stack[-1], costs):
            raise _ShapeError(
                "a node of the tree belongs to no branch, or does not match its variables"
            )
        region = stack.pop()
        if not isinstance(case, Leaf):
            stack += reversed(region.halves(case, costs))
            continue

        min_working = region.min_working(costs)
        minimum = math.inf
        if math.isfinite(min_working):
            minimum = _minimum_sum(factors, factors.priced(case.price, region, case.tolls), order)
        tolled_quotas = zip(case.tolls, region.quotas, strict=False)
        tolls = math.fsum(toll * quota.most for toll, quota in tolled_quotas)
        leaves.append(_ReplayedLeaf(case.price, minimum, min_working, upper(tolls, operations=4)))

    if stack:
        raise _ShapeError("the tree does not cover all plans")
    return leaves


def _is_well_formed(case: Case, region: Region, costs: Costs) -> bool:
    """Return whether a node of the tree refers only to variables, values and quotas that exist."""
    if isinstance(case, Leaf):
        if case.price is None:
            return not case.tolls
        return len(case.tolls) <= len(region.quotas)

    if isinstance(case, CountSplit):
        if case.most >= len(case.variables) or max(case.variables) >= len(costs.variables):
            return False
        # The counted variables must all have the same number of values.
        size, *other_sizes = {len(costs.variables[variable].domain) for variable in case.variables}
        return not other_sizes and all(value < size for value in case.values)

    if isinstance(case, ValueSplit):
        return case.variable < len(costs.variables)
    return True


def _minimum_sum(factors: Factors, tables: list[Factor], order: Sequence[int]) -> float:
    """Return the minimum of the sum of the tables, by bucket elimination in the given order."""
    position = {variable: index for index, variable in enumerate(order)}
    buckets: list[list[Factor]] = [[] for _ in order]
    constants: list[float] = []

    def add_to_bucket(scope: Scope, table: FloatArray) -> None:
        """Assign a table to the first of its variables to be eliminated."""
        if scope:
            buckets[min(position[variable] for variable in scope)].append((scope, table))
        else:
            constants.append(float(table))

    for scope, table in tables:
        add_to_bucket(scope, table)

    results: dict[object, FloatArray] = {}
    for variable, bucket in zip(order, buckets, strict=True):
        rest = tuple(sorted({other for scope, _ in bucket for other in scope} - {variable}))
        joined = (variable, *rest)

        # Identical layers join the same table objects along the same axes, so they share a result.
        key = tuple(sorted((id(table), *map(joined.index, scope)) for scope, table in bucket))
        if key not in results:
            if (
                factors.entries(joined) > MAX_JOINED_ENTRIES
                or factors.entries(rest) > MAX_STORED_ENTRIES
            ):
                raise _ShapeError("the order produces a table that is too large")
            results[key] = _eliminate(variable, rest, bucket, factors.sizes)
        add_to_bucket(rest, results[key])
    return math.fsum(constants)


def _eliminate(variable: int, rest: Scope, bucket: list[Factor], sizes: list[int]) -> FloatArray:
    """Return the table over `rest` that holds the minimum of the bucket's sum over `variable`."""
    # Give each table the axes (variable, *rest), with length 1 for variables outside its scope.
    # Adding small tables first keeps the intermediate sums small.
    aligned = []
    for scope, table in sorted(bucket, key=_size_and_scope):
        shape = [sizes[other] if other in scope else 1 for other in (variable, *rest)]
        variable_first = np.moveaxis(table, scope.index(variable), 0)
        aligned.append(np.ascontiguousarray(variable_first).reshape(shape))

    minimum = np.full([sizes[other] for other in rest], np.inf)
    if minimum.size < _MIN_SLICED_ENTRIES:
        return np.asarray(sum(aligned[1:], aligned[0]).min(axis=0))

    # Each pass takes the slices of all tables for one value of the variable.
    for first, *others in zip(*aligned, strict=True):
        np.minimum(minimum, sum(others, first), out=minimum)
    return minimum


def _size_and_scope(factor: Factor) -> tuple[int, Scope]:
    scope, table = factor
    return table.size, scope


def _check_infeasibility(
    instance: OperatorSharding, certificate: NoPlanCertificate
) -> CheckedBound:
    # Only a leaf without a price minimises bytes. Any other leaf proves nothing about memory.
    min_memory = min(
        leaf.minimum + leaf.min_working if leaf.price is None else 0.0
        for leaf in _replay_leaves(instance, certificate)
    )
    if math.isinf(min_memory):
        reason = _unreachable_pins(instance)
    elif min_memory > instance.view.capacity:
        reason = _memory_too_small(instance, certificate, min_memory)
    else:
        return refused("certificate-value", f"a plan may need as little as {min_memory!r} B")
    return CheckedBound(bounds={}, infeasible=True, reasons=(reason,))


def _unreachable_pins(instance: OperatorSharding) -> Reason:
    """Name the pinned partial sums, which are the only placements that may be unreachable."""
    names = [
        owner.name
        for owner, pin in instance.view.pins.items()
        if any(symbol.startswith("P") for symbol in symbols(pin))
    ]
    message = (
        "A partial sum is pinned where no operator produces one. Remove the pin, or set "
        "`policy.to_partial`."
    )
    where = ", ".join(names[:_MAX_LISTED_PINS])
    return Reason(code="pins-unreachable", constraint="pin", where=where, message=message)


def _memory_too_small(
    instance: OperatorSharding, certificate: NoPlanCertificate, min_memory: float
) -> Reason:
    """Evaluate the certificate's smallest plan, and suggest how to make it fit."""
    costs = instance.costs
    values = certificate.smallest
    sizes = [len(variable.domain) for variable in costs.variables]
    if values is None or len(values) != len(sizes) or ((values < 0) | (values >= sizes)).any():
        raise _ShapeError("`smallest` is not a value for every variable")
    sharding, violations = read_plan(instance.view, costs.plan(values.tolist()))
    if violations:
        raise _ShapeError(f"`smallest` is not a valid plan: {violations[0].where}")

    memory = sharding.memory()
    largest = max(memory, key=memory.__getitem__)
    remedy = "add devices"
    if largest in ("saved", "working"):
        remedy = "shrink the batch"
        is_recomputed = any(node.form.passes > 1 for node in instance.view.nodes)
        if largest == "saved" and not is_recomputed:
            remedy += " or set `training.recompute: layer`"

    message = (
        f"Every plan needs at least {readable(min_memory, SIZE, 5)}; the largest part of the "
        f"smallest plan is `{largest}` with {readable(memory[largest], SIZE)}. Raise the limit to "
        f"{limit(sum(memory.values()), SIZE, upper=False)}, or {remedy}."
    )
    return Reason(
        code="memory-too-small", constraint="limits.memory", where=largest, message=message
    )
