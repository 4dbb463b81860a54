"""Changes with which an infeasible sharding has a plan: other settings, or more nodes.

Each candidate is loaded and solved as the user would ask for it, so that every fix succeeds. The
changes therefore apply to the fields as the user wrote them, which `for_change` returns, and not to
their expanded form. `run` is the clock of the search: `run.check` raises `StoppedError` once its
time is used.
"""

import bisect
from collections.abc import Iterator, Mapping
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from planner.api.request import AUTO, Request
from planner.api.sharding_alternatives.fix import Fix
from planner.api.sharding_alternatives.sizes import ClusterSize, larger_sizes, resizing_overrides
from planner.api.solve import solve_loaded
from planner.loading.changes.written import for_change
from planner.loading.load import load_instance
from planner.models.base.errors import InputError
from planner.models.base.quantities import SIZE
from planner.models.base.readable import limit
from planner.models.descriptions.expansion import given_at
from planner.solvers.contract import Budget, Run

if TYPE_CHECKING:
    from planner.models.hierarchical_sharding.instance import HierarchicalSharding


def _has_plan(instance: "HierarchicalSharding", overrides: Mapping[str, Any], run: Run) -> bool:
    """Return whether a change makes the instance feasible; raises `InputError`, `StoppedError`."""
    run.check()
    request = Request(budget=Budget(time_limit=run.remaining()))
    result = solve_loaded(load_instance(instance, overrides=overrides), AUTO, request)
    if result.stopped_by == "interrupt":  # This says nothing about whether the change fits.
        raise KeyboardInterrupt
    run.check()
    return result.has_plan and not result.violations


def other_settings(instance: "HierarchicalSharding", run: Run) -> Iterator[Fix]:
    """Yield each change to one of the user's settings that makes the instance feasible."""
    for fix in _candidate_settings(instance):
        with suppress(InputError):
            if _has_plan(instance, fix.overrides, run):
                yield fix


def _candidate_settings(instance: "HierarchicalSharding") -> list[Fix]:
    """Return the changes to precision, recomputation and the memory limit that may help."""
    from planner.models.hierarchical_sharding.proofs.infeasible import precision_changes
    from planner.solvers.hierarchical_sharding.search.answers import (
        smallest_allowed,
        why_no_exact_search,
    )

    view = instance.view
    written = for_change(instance)
    candidates = []

    # A change either sets byte widths, under `model.`, or turns quantisation off. If the user wrote
    # a `job`, the byte widths are there instead.
    widths_prefix = "job." if "job" in written else "model."
    for change in precision_changes(view):
        sets_widths = all(path.startswith("model.") for path in change)
        label = "without quantisation"
        if sets_widths:
            label = "with the 16-bit values that ZeRO++ needs"
        overrides = {path.replace("model.", widths_prefix): value for path, value in change.items()}
        candidates.append(Fix(label=label, overrides=overrides))

    # Without the field `recomputation`, the planner may choose any kind of it.
    batch = dict(given_at(written, "training.batch") or {})
    fixed_recomputation = batch.pop("recomputation", None)
    if fixed_recomputation:
        candidates.append(Fix(label="with recomputation", overrides={"training.batch": batch}))

    # The least memory of any plan is known only where the exact search applies.
    if given_at(written, "limits.memory") and why_no_exact_search(view) is None:
        least_memory = smallest_allowed(view)
        if least_memory:
            higher = {"limits.memory": limit(least_memory, SIZE, upper=False)}
            candidates.append(Fix(label="with a higher memory limit", overrides=higher))
    return candidates


def more_nodes(instance: "HierarchicalSharding", run: Run) -> Iterator[Fix]:
    """Yield the smallest cluster that fits, by bisection over the sizes that divide the batch."""

    def is_large_enough(size: ClusterSize) -> bool:
        try:
            return _has_plan(instance, resizing_overrides(instance, size.nodes), run)
        except InputError:  # The cluster has too few nodes, so the bisection must go lower.
            return True

    # The index is past the end if no size is large enough.
    with suppress(InputError, IndexError):
        sizes = larger_sizes(instance)
        smallest = sizes[bisect.bisect_left(sizes, True, key=is_large_enough)]

        # The bisection may have ended at a size that the cluster does not have.
        overrides = resizing_overrides(instance, smallest.nodes)
        if _has_plan(instance, overrides, run):
            yield Fix(label=smallest.label, overrides=overrides)
