"""Exact methods for uniform plans: `exhaustive` and `uniform`.

Both compute the Pareto front of memory and time, and return its fastest plan within the memory
limit. `exhaustive` always enumerates; `uniform` may use dynamic programming over the levels.
"""

from planner.models.base.errors import CapabilityError
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.solvers.contract import Answer, Run
from planner.solvers.hierarchical_sharding.common.uniform_optimum import (
    find_optimum,
    why_no_uniform_optimum,
    why_not_enumerable,
)
from planner.solvers.hierarchical_sharding.search.answers import (
    fallback_answer,
    memory_infeasibility,
    optimality_proof,
    policy_infeasibility,
    strongest_bound,
)

MIXED_REFUSAL = (
    "the instance allows per-layer shardings; use `mixed`, or `uniform` for one sharding"
)


def refuses(instance: HierarchicalSharding) -> str | None:
    """Return why the plans cannot be enumerated, or `None`."""
    return MIXED_REFUSAL if instance.view.mixed else why_not_enumerable(instance.view)


def refuses_uniform(instance: HierarchicalSharding) -> str | None:
    """Return why the uniform plans of any policy cannot be searched, or `None`."""
    return why_no_uniform_optimum(instance.view)


def solve(instance: HierarchicalSharding, run: Run) -> Answer:
    """Return the fastest plan that fits and its certificate; ties go to the least memory."""
    return _solve(instance, run, refuses(instance), by_levels=False)


def uniform(instance: HierarchicalSharding, run: Run) -> Answer:
    """Return the best uniform plan, by enumeration or dynamic programming.

    If the policy allows mixed plans, the bound is valid for those too.
    """
    return _solve(instance, run, refuses_uniform(instance), by_levels=None)


def _solve(
    instance: HierarchicalSharding, run: Run, refused: str | None, *, by_levels: bool | None
) -> Answer:
    """Return the uniform optimum with its proof, or the proof that no plan fits.

    `refused` is why the method does not apply, or `None`. `by_levels` is `False` to enumerate, and
    `None` to let `find_optimum` choose between enumeration and dynamic programming.
    """
    if refused is not None:
        raise CapabilityError(refused)
    view = instance.view
    if (infeasible := memory_infeasibility(view)) is not None:
        return infeasible

    optimum = find_optimum(view, lambda: run.stopping() is not None, by_levels=by_levels)
    if optimum is None:
        return Answer(stopped_by=run.stopping())

    if optimum.best is None:
        if view.mixed:
            return fallback_answer(instance, run)  # A plan with per-layer shardings may still fit.
        smallest = float(optimum.front.memory[0]) if len(optimum.front) else None
        return policy_infeasibility(view, smallest)

    proof = strongest_bound(view, run) if view.mixed else optimality_proof(view, optimum)
    return Answer(plan=optimum.plan(optimum.best), objective=optimum.time, **proof)
