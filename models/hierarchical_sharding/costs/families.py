"""Policy filter: which enumerated shardings are allowed, and at which bit widths.

A state is sharded by a degree vector, which gives its number of shards at each level. On 4 nodes of
8 GPUs, (8, 1) shards it within each node. A plan has one vector each for the parameters (p), their
secondary copy of ZeRO++ (q, equal to p if there is none), the gradients (g) and the optimizer state
(o). In the order q, p, g, o each vector divides the next, so the four are called a chain.

A `PlanBatch` stores each vector as an index, where 0 means replicated and the last index fully
sharded. The separate flag `keep` says that gathered parameters stay in memory for the backward
pass.

The user's policy may restrict the frameworks, the bit widths of the collectives, `keep`, and the
number of distinct process groups (`view.communicators`). A framework offers only certain
combinations of bit widths, its presets. The plans are therefore filtered and priced in families,
one for each framework and preset. Under the framework `any`, there is a single family.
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
        precision = self.view.precision.model_copy(update=bits)
        return CostTables(replace(self.view, precision=precision))

    def allowed_rows(self, plans: PlanBatch, keep: bool) -> IntArray:
        """Return the rows of the plans that belong to the family and satisfy the policy."""
        view = self.view
        vectors = self.costs.vectors

        # Replicated parameters are never gathered, so `policy.keep` does not apply to them.
        allowed = np.where(plans.parameters > 0, keep in view.keeps, not keep)
        if keep:
            # A secondary copy serves only the backward all-gather, which kept parameters skip.
            allowed &= plans.secondary == plans.parameters

        if self.preset is not None:
            allowed &= expressible(self.framework, vectors, plans, keep)
            allowed &= supports_preset(self.preset, vectors, plans)
            # A bit width that the user forbids is harmless only if that collective never runs.
            for name, is_active in active_collectives(vectors, plans, keep).items():
                if self.preset.bits[name] not in view.bits(name):
                    allowed &= ~is_active

        rows = np.flatnonzero(allowed)
        if view.communicators is None:
            return rows
        group_counts = _group_counts(vectors, self.spans(plans.take(rows), keep))
        return rows[group_counts <= view.communicators]

    def spans(self, plans: PlanBatch, keep: bool) -> list[tuple[IntArray, IntArray]]:
        """Return the pair of vectors (inner, outer) between which each collective moves data.

        An all-gather turns the finer shards of `outer` into the coarser ones of `inner`, and a
        reduce-scatter does the reverse. At each level, its groups have outer / inner members.
        """
        p, q, g, o = plans.states
        unsharded = np.zeros_like(p)
        all_ranks = np.full_like(p, len(self.costs.vectors) - 1)

        # The forward pass gathers the parameters from p, and the backward pass from q.
        all_gathers = [(unsharded, p)]
        if not keep:
            all_gathers.append((unsharded, q))

        # Each micro-batch reduce-scatters its gradients to g. Once per step, they are
        # reduce-scattered further to o, and then all-reduced among the replicas of each shard.
        reductions = [(unsharded, g), (g, o), (o, all_ranks)]

        # After the optimizer step, updated weights are all-gathered from o to p. With hybrid rings
        # (HSDP), replicated weights go in two steps: from o to g, and then from g to unsharded.
        # The second step has the same groups as (unsharded, g) above, so it needs no entry.
        update_target = np.where(self.view.hybrid_rings & (p == 0), g, p)
        return [*all_gathers, *reductions, (update_target, o)]

    def sharding(self, plans: PlanBatch, row: int, keep: bool) -> Sharding:
        """Return one plan with its fastest bit widths; ties go to the width listed first."""
        plan = plans.take(slice(row, row + 1))
        vectors = self.costs.vectors

        bits = {}
        for name, seconds_by_width in self.costs.by_bit_width(plan).items():
            fastest = int(np.argmin(seconds_by_width))
            bits[name] = self.costs.view.bits(name)[fastest]

        if self.preset is not None:
            # Even a collective that never runs must state a width that the policy allows.
            for name, is_active in active_collectives(vectors, plan, keep).items():
                if not is_active.item():
                    bits[name] = self.view.bits(name)[0]

        p, q, g, o = (vectors.vector(state.item()) for state in plan.states)
        widths = Precisions.model_validate(bits)
        return Sharding(parameters=p, secondary=q, gradients=g, optimizer=o, keep=keep, bits=widths)


def plan_families(view: View) -> tuple[PlanFamily, ...]:
    """Return families that together cover every plan of `policy.frameworks`."""
    if "any" in view.frameworks:
        return (PlanFamily(view),)

    families = []
    for framework in view.frameworks:
        for preset in presets_of(view, framework):
            # Some presets apply only to ZeRO stage 3, which always gathers parameters and reduces
            # gradients. Such a preset has no plan unless the user allows both of these widths.
            always_running = ("forward", "gradients") if preset.needs_stage_3 else ()
            if all(preset.bits[name] in view.bits(name) for name in always_running):
                families.append(PlanFamily(view, framework, preset))
    return tuple(families)


def candidate_batches(view: View, *, prune: bool = False) -> Iterator[PlanBatch]:
    """Yield a superset of the allowed chains; `prune` may omit dominated secondary copies."""
    vectors = vectors_of(view.layers[0].fanout)
    if "any" not in view.frameworks:
        for framework in view.frameworks:
            yield framework_plans(vectors, framework, secondary=view.secondary)
    # Under a limit on communicators, a slower copy may be needed because it reuses a group.
    elif prune and view.secondary and view.communicators is None:
        gather_time = CostTables(view).backward.min(axis=0)  # At the fastest bit width.
        yield from undominated_chains(vectors, gather_time)
    else:
        yield from all_chains(vectors.fanout, secondary=view.secondary)


def _group_counts(vectors: DegreeVectors, spans: Sequence[tuple[IntArray, IntArray]]) -> IntArray:
    """Return the number of distinct process groups of more than one device, by plan.

    Two collectives share their groups if they span the same levels, with the same inner and outer
    degrees there. For example, the spans (1, 1) to (8, 1) and (1, 4) to (8, 4) both join the 8 GPUs
    of a node. Each collective gets an integer key that ignores the levels that it does not span, so
    that equal keys mean equal groups.
    """
    # A vector's index is a mixed-radix number: the sum over the levels of digit times stride, where
    # the digit is the position of the degree among the divisors of the level's fanout.
    radix = [len(degrees) for degrees in vectors.digits]
    digits = np.arange(len(vectors))[:, None] // vectors.stride % radix  # (vectors, levels)
    index_terms = (digits * vectors.stride).T  # (levels, vectors)

    # A level is spanned if the inner and outer terms differ. Summing only those levels gives two
    # indices i and j below len(vectors), and the key is i + len(vectors) * j. Groups of a single
    # device span no level, and so have the key 0.
    keys = []
    for inner, outer in spans:
        key = np.zeros(len(inner), dtype=np.int64)
        for terms in index_terms:
            inner_term, outer_term = terms[inner], terms[outer]
            key += np.where(inner_term == outer_term, 0, inner_term + len(vectors) * outer_term)
        keys.append(key)

    # Among a plan's sorted keys, each increase marks another distinct non-zero key.
    sorted_keys = np.sort(keys, axis=0)  # (collectives, plans)
    increases = np.diff(sorted_keys, axis=0, prepend=0)
    counts: IntArray = np.count_nonzero(increases, axis=0)
    return counts
