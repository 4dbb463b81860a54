"""Policy filter: which enumerated shardings are allowed, and at which bit widths.

A family holds the plans that one framework runs under one precision preset, so it has one set of
cost tables. Without a restriction on frameworks, there is a single family.
"""

import functools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.hierarchical_sharding.costs.lattice import (
    all_chains,
    framework_plans,
    undominated_chains,
)
from planner.models.hierarchical_sharding.costs.tables import CostTables
from planner.models.hierarchical_sharding.frameworks.precision import PrecisionPreset, presets_of
from planner.models.hierarchical_sharding.frameworks.rules import (
    active_collectives,
    expressible,
    supports_preset,
)
from planner.models.hierarchical_sharding.hierarchy.divisors import (
    DegreeVectors,
    PlanBatch,
    vectors_of,
)
from planner.models.hierarchical_sharding.plan import Precisions, Sharding
from planner.models.hierarchical_sharding.view import View


@dataclass(frozen=True)
class PlanFamily:
    """The plans of one framework and preset; without a preset, any allowed bit width is used."""

    view: View
    framework: str = "any"
    preset: PrecisionPreset | None = None

    @functools.cached_property
    def costs(self) -> CostTables:
        """The cost tables at the bit widths of this family."""
        bits = {} if self.preset is None else self.preset.bits
        return CostTables(replace(self.view, precision=self.view.precision.model_copy(update=bits)))

    def allowed_rows(self, plans: PlanBatch, keep: bool) -> IntArray:
        """Return the rows of the plans that belong to the family and satisfy the policy."""
        view, vectors = self.view, self.costs.vectors
        # Replicated parameters are never gathered, so `policy.keep` does not apply to them.
        allowed = np.where(plans.parameters > 0, keep in view.keeps, not keep)
        if keep:
            allowed &= plans.secondary == plans.parameters
        if self.preset is not None:
            allowed &= expressible(self.framework, vectors, plans, keep)
            allowed &= supports_preset(self.preset, vectors, plans)
            for name, is_active in active_collectives(vectors, plans, keep).items():
                if self.preset.bits[name] not in view.bits(name):
                    allowed &= ~is_active
        rows = np.flatnonzero(allowed)
        if view.communicators is None:
            return rows
        counts = _group_counts(vectors, self.spans(plans.take(rows), keep))
        return rows[counts <= view.communicators]

    def spans(self, plans: PlanBatch, keep: bool) -> list[tuple[IntArray, IntArray]]:
        """Return the vectors (a, b) of each collective; its groups span the quotient b / a."""
        p, q, g, o = plans.states
        ones, fanouts = np.zeros_like(p), np.full_like(p, len(self.costs.vectors) - 1)
        backward = [] if keep else [(ones, q)]
        through = np.where(self.view.hybrid_rings & (p == 0), g, p)
        return [(ones, p), *backward, (ones, g), (g, o), (o, fanouts), (through, o)]

    def sharding(self, plans: PlanBatch, row: int, keep: bool) -> Sharding:
        """Return one plan with its fastest bit widths; ties go to the width listed first."""
        plan, vectors = plans.take(slice(row, row + 1)), self.costs.vectors
        bits = {
            name: self.costs.view.bits(name)[int(np.argmin(seconds))]
            for name, seconds in self.costs.by_bit_width(plan).items()
        }
        if self.preset is not None:
            # Even a collective that never runs must state a width that the policy allows.
            active = active_collectives(vectors, plan, keep)
            bits |= {name: self.view.bits(name)[0] for name in bits if not active[name].item()}
        p, q, g, o = (vectors.vector(state.item()) for state in plan.states)
        widths = Precisions.model_validate(bits)
        return Sharding(parameters=p, secondary=q, gradients=g, optimizer=o, keep=keep, bits=widths)


def plan_families(view: View) -> tuple[PlanFamily, ...]:
    """Return families that together cover every plan of `policy.frameworks`."""
    if "any" in view.frameworks:
        return (PlanFamily(view),)
    return tuple(
        PlanFamily(view, framework, preset)
        for framework in view.frameworks
        for preset in presets_of(view, framework)
        # ZeRO stage 3 always runs these two collectives, so their widths must be allowed.
        if not preset.needs_stage_3
        or all(preset.bits[name] in view.bits(name) for name in ("forward", "gradients"))
    )


def candidate_batches(view: View, *, prune: bool = False) -> Iterator[PlanBatch]:
    """Yield a superset of the allowed chains; `prune` may omit dominated secondary copies."""
    vectors = vectors_of(view.layers[0].fanout)
    if "any" not in view.frameworks:
        for framework in view.frameworks:
            yield framework_plans(vectors, framework, secondary=view.secondary)
    # Under a limit on communicators, a slower copy may be needed because it reuses a group.
    elif prune and view.secondary and view.communicators is None:
        yield from undominated_chains(vectors, CostTables(view).backward.min(axis=0))
    else:
        yield from all_chains(vectors.fanout, secondary=view.secondary)


def _group_counts(vectors: DegreeVectors, spans: Sequence[tuple[IntArray, IntArray]]) -> IntArray:
    """Return the number of distinct process groups of more than one device, by plan."""
    digits = np.arange(len(vectors))[:, None] // vectors.stride % list(map(len, vectors.digits))
    keys = np.zeros((len(spans), len(spans[0][0])), dtype=np.int64)
    for key, (inner, outer) in zip(keys, spans, strict=True):
        for level in (digits * vectors.stride).T:
            # A level that a group does not span adds nothing, so single devices have the key 0.
            low, high = level[inner], level[outer]
            key += np.where(low == high, 0, low + len(vectors) * high)
    counts: IntArray = np.count_nonzero(np.diff(np.sort(keys, axis=0), axis=0, prepend=0), axis=0)
    return counts
