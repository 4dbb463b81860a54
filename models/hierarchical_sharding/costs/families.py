"""Policy filter: which enumerated shardings are allowed, and at which bit widths.

A chain has the degree vectors q, p, g and o of the secondary copy, the parameters, the gradients
and the optimizer state. Without a secondary copy, q equals p.

A `PlanBatch` has an array for each state, with the index of every plan's vector among all vectors.
The indices run from `REPLICATED` to the last, fully sharded one.

A framework offers only certain combinations of bit widths for the collectives, its presets. The
plans are therefore filtered and priced in families, one for each framework and preset.
"""

import functools
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace

import numpy as np

from planner.models.base.arrays import BoolArray, IntArray
from planner.models.hierarchical_sharding.costs.lattice import (
    all_chains,
    framework_plans,
    undominated_chains,
)
from planner.models.hierarchical_sharding.costs.tables import REPLICATED, CostTables
from planner.models.hierarchical_sharding.frameworks.precision import PrecisionPreset, presets_of
from planner.models.hierarchical_sharding.frameworks.rules import (
    active_collectives,
    expressible,
    pads_experts,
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
    """The instance. Its *policy* is the user's restrictions: `keep_choices` lists the allowed
    values of `keep`, and `bits(collective)` the allowed bit widths."""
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
        allowed = self._allows_keep(plans, keep)
        if self.preset is not None:
            allowed &= self._runs_with(self.preset, plans, keep)
        rows = np.flatnonzero(allowed)

        max_process_groups = self.view.communicators
        if max_process_groups is None:
            return rows
        group_counts = _group_counts(self.costs.vectors, self.spans(plans.take(rows), keep))
        return rows[group_counts <= max_process_groups]

    def _allows_keep(self, plans: PlanBatch, keep: bool) -> BoolArray:
        """Return which plans may have this value of `keep`."""
        is_sharded = plans.parameters > REPLICATED
        policy_allows = keep in self.view.keep_choices

        # Replicated parameters are never gathered, so they have no `keep`, whatever the policy.
        allowed = np.where(is_sharded, policy_allows, not keep)
        if keep:
            # A secondary copy serves only the backward all-gather, which kept parameters skip.
            allowed &= plans.secondary == plans.parameters
        return allowed

    def _runs_with(self, preset: PrecisionPreset, plans: PlanBatch, keep: bool) -> BoolArray:
        """Return which plans the framework runs with a preset, at bit widths the policy allows."""
        vectors = self.costs.vectors
        has_sharding = expressible(self.framework, vectors, plans, keep)
        has_preset = supports_preset(preset, vectors, plans)
        runs: BoolArray = has_sharding & has_preset
        runs &= ~pads_experts(self.framework, self.view.layers, vectors, plans)

        # A bit width that the policy forbids is harmless only if that collective never runs.
        for name, is_active in active_collectives(vectors, plans, keep).items():
            if preset.bits[name] not in self.view.bits(name):
                runs &= ~is_active
        return runs

    def spans(self, plans: PlanBatch, keep: bool) -> list[tuple[IntArray, IntArray]]:
        """Return the pair of vectors (inner, outer) between which each collective moves data.

        An all-gather turns the finer shards of `outer` into the coarser ones of `inner`, and a
        reduce-scatter does the reverse. At each level, its groups have outer / inner members.
        """
        p, q, g, o = plans.states
        unsharded = np.full_like(p, REPLICATED)
        all_ranks = np.full_like(p, len(self.costs.vectors) - 1)

        # The forward pass gathers the parameters from p, and the backward pass from q.
        all_gathers = [(unsharded, p)]
        if not keep:
            all_gathers.append((unsharded, q))

        # Each micro-batch reduce-scatters its gradients to g. Once per step, they are
        # reduce-scattered further to o, and then all-reduced among the replicas of each shard.
        reductions = [(unsharded, g), (g, o), (o, all_ranks)]

        # After the optimizer step, updated weights are all-gathered from o to p. With
        # `hybrid_rings`, as in PyTorch's HSDP, replicated weights take two steps instead: from o to
        # g, and from g to unsharded. The second span is already among the reductions.
        updates_in_two_steps = self.view.hybrid_rings & (p == REPLICATED)
        update_target = np.where(updates_in_two_steps, g, p)
        return [*all_gathers, *reductions, (update_target, o)]

    def sharding(self, plans: PlanBatch, row: int, keep: bool) -> Sharding:
        """Return one plan with its fastest bit widths; ties go to the width listed first."""
        plan = plans.take(slice(row, row + 1))
        vectors = self.costs.vectors

        # `self.costs.view` allows only this family's widths, in the order of `seconds_by_width`.
        bits = {}
        for name, seconds_by_width in self.costs.by_bit_width(plan).items():
            family_widths = self.costs.view.bits(name)
            bits[name] = family_widths[int(np.argmin(seconds_by_width))]

        if self.preset is not None:
            # Even a collective that never runs must state a width that the policy allows.
            for name, is_active in active_collectives(vectors, plan, keep).items():
                if not is_active.item():
                    policy_widths = self.view.bits(name)
                    bits[name] = policy_widths[0]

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
    """Yield a superset of the allowed chains; `prune` may omit dominated secondary copies.

    `view.secondary` says whether a secondary copy is allowed. A copy is dominated if another choice
    for the same plan is at least as good in both memory and gather time.
    """
    vectors = vectors_of(view.layers[0].fanout)
    if "any" not in view.frameworks:
        for framework in view.frameworks:
            yield framework_plans(vectors, framework, secondary=view.secondary)
        return

    # Under a limit on process groups, a slower copy may be needed because it reuses a group.
    limits_process_groups = view.communicators is not None
    if prune and view.secondary and not limits_process_groups:
        # The backward all-gather has the seconds [bit width, vector]; take the fastest width.
        gather_time = CostTables(view).backward.min(axis=0)
        yield from undominated_chains(vectors, gather_time)
    else:
        yield from all_chains(vectors.fanout, secondary=view.secondary)


def _group_counts(vectors: DegreeVectors, spans: Sequence[tuple[IntArray, IntArray]]) -> IntArray:
    """Return the number of distinct process groups of more than one device, by plan.

    Two collectives share their groups if they span the same levels, with the same inner and outer
    degrees there. For example, the spans (1, 1) to (8, 1) and (1, 4) to (8, 4) both join the 8 GPUs
    of a node.
    """
    terms = _index_terms(vectors)
    keys = [_group_keys(terms, inner, outer) for inner, outer in spans]

    # Count each plan's distinct non-zero keys. Sorted keys such as [0, 5, 5, 9] rise once for each.
    sorted_keys = np.sort(keys, axis=0)  # (collectives, plans)
    rises = np.diff(sorted_keys, axis=0, prepend=0)
    counts: IntArray = np.count_nonzero(rises, axis=0)
    return counts


def _index_terms(vectors: DegreeVectors) -> IntArray:
    """Return (levels, vectors): what each level contributes to the index of each vector.

    An index is a mixed-radix number with one digit per level, which selects the degree there. If
    every level had ten possible degrees, the index 37 would have the terms 7 and 30.
    """
    # `vectors.digits` lists the possible degrees of each level, and `vectors.stride` is the place
    # value of its digit.
    radix = [len(degrees) for degrees in vectors.digits]
    digits = np.arange(len(vectors))[:, None] // vectors.stride % radix  # (vectors, levels)
    terms: IntArray = (digits * vectors.stride).T
    return terms


def _group_keys(index_terms: IntArray, inner: IntArray, outer: IntArray) -> IntArray:
    """Return for each plan an integer that identifies the process groups of one collective.

    1. The collective spans the levels at which the terms of `inner` and `outer` differ.
    2. Summing the terms of only these levels gives two indices, i for `inner` and j for `outer`.
    3. The key is i + (number of vectors) * j. It is 0 for single devices, which span no level.
    """
    _, vector_count = index_terms.shape
    keys = np.zeros(len(inner), dtype=np.int64)
    for of_level in index_terms:
        inner_term, outer_term = of_level[inner], of_level[outer]
        keys += np.where(inner_term == outer_term, 0, inner_term + vector_count * outer_term)
    return keys
