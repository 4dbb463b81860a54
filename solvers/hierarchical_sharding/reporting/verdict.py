"""Framework compatibility: whether each framework runs a plan, or else its best alternative.

If a framework cannot express a plan, the instance is solved again with only that framework and one
sharding for all layers (a uniform plan). The result is the framework's "nearest" plan, and the
verdict gives the time and memory that it loses against the original.
"""

from dataclasses import dataclass, replace
from typing import NamedTuple

from planner.models.base.evaluation import Evaluation
from planner.models.hierarchical_sharding.costs.pareto import Points
from planner.models.hierarchical_sharding.costs.uniform import has_uniform_plans
from planner.models.hierarchical_sharding.evaluate import evaluate, memory_terms, shares_of
from planner.models.hierarchical_sharding.evaluation.quantities import ruled_view
from planner.models.hierarchical_sharding.frameworks import peak_memory
from planner.models.hierarchical_sharding.frameworks.rules import (
    FRAMEWORKS,
    export_obstacle,
    refusal,
)
from planner.models.hierarchical_sharding.instance import HierarchicalSharding
from planner.models.hierarchical_sharding.plan import ShardingPlan, UniformPlan
from planner.models.hierarchical_sharding.view import View
from planner.solvers.hierarchical_sharding.common.uniform_optimum import find_optimum


@dataclass(frozen=True, slots=True)
class Nearest:
    """A framework's substitute for a plan, and its extra cost."""

    plan: ShardingPlan
    time: float
    """Its objective, in seconds."""
    memory: float
    """Bytes per device."""
    lost_time: float
    """Seconds more than the plan takes."""
    lost_memory: float
    """Bytes more than the plan takes; negative where it takes less."""
    overhead: float | None
    """Bytes that the framework allocates beyond `memory`; `None` where that is unknown."""
    fits: bool | None
    """Whether `memory` and `overhead` together are within the limit; `None` without `overhead`."""


@dataclass(frozen=True, slots=True)
class Verdict:
    """Whether one framework can run a plan, and what it would run instead."""

    framework: str
    refusal: str | None
    """Why it cannot run the plan; `None` if it can."""
    nearest: Nearest | None
    """The plan itself if the framework can run it, and otherwise the framework's best plan within
    the memory limit. It is `None` if there is no such plan."""
    reason: str | None
    """Why there is no nearest plan."""

    @property
    def expressible(self) -> bool:
        """Whether the framework can run the plan."""
        return self.refusal is None


class TimedPlan(NamedTuple):
    """A uniform plan and its objective in seconds."""

    plan: UniformPlan
    time: float


def verdicts(instance: HierarchicalSharding, plan: ShardingPlan) -> tuple[Verdict, ...]:
    """Return the verdict of every framework on a well-formed plan."""
    evaluation = evaluate(instance, plan)
    return tuple(_verdict(instance, name, plan, evaluation) for name in FRAMEWORKS)


def verdict(instance: HierarchicalSharding, framework: str, plan: ShardingPlan) -> Verdict:
    """Return whether a framework can run a plan, and the nearest plan that it can.

    The nearest plan is the framework's fastest within the memory limit and the restrictions in the
    instance's `policy`.

    Ties go to the least memory. Raises `ValueError` for a malformed plan.
    """
    return _verdict(instance, framework, plan, evaluate(instance, plan))


def _verdict(
    instance: HierarchicalSharding, framework: str, plan: ShardingPlan, evaluation: Evaluation
) -> Verdict:
    view = ruled_view(instance)
    original_time, original_memory = _costs(evaluation)

    # `shares_of` lists a plan as records (class of layers, number of layers, sharding).
    framework_plan = plan
    refused = refusal(view, framework, shares_of(view, plan))
    if refused is not None:
        substitute = framework_optimum(view, framework)
        if isinstance(substitute, str):
            return Verdict(framework, refused, nearest=None, reason=substitute)
        framework_plan = substitute.plan
        evaluation = evaluate(instance, framework_plan)

    shares = shares_of(view, framework_plan)
    if obstacle := export_obstacle(view, framework, shares):
        return Verdict(framework, refused or obstacle, nearest=None, reason=obstacle)

    # From here on, `evaluation` is that of the plan that the framework would run.
    time, memory = _costs(evaluation)
    schedule = view.schedules[framework_plan.schedule]
    extra = peak_memory.overhead(view, framework, shares, schedule, memory_terms(evaluation))
    nearest = Nearest(
        plan=framework_plan,
        time=time,
        memory=memory,
        lost_time=time - original_time,
        lost_memory=memory - original_memory,
        overhead=extra,
        fits=None if extra is None else peak_memory.fits(view, memory, extra),
    )
    return Verdict(framework, refused, nearest, reason=None)


def _costs(evaluation: Evaluation) -> tuple[float, float]:
    """Return the seconds and the bytes per device of an evaluated plan."""
    time, memory = (objective.value for objective in evaluation.objectives)
    if time is None or memory is None:
        raise ValueError("the plan does not match the cluster")
    return time, memory


def framework_optimum(view: View, framework: str) -> TimedPlan | str:
    """Return a framework's fastest uniform plan that fits and its time, or why there is none."""
    if not has_uniform_plans(view):  # No single sharding can serve all layers.
        return "layer classes are replicated over different devices"

    optimum = find_optimum(replace(view, frameworks=(framework,)))
    assert optimum is not None  # Only an interrupted search returns `None`.

    # `front` is the Pareto front of time and memory. `best` is the index of its fastest plan that
    # fits, or `None`.
    if optimum.best is None:
        return _why_no_plan(optimum.front, framework)
    return TimedPlan(optimum.plan(optimum.best), optimum.time)


def _why_no_plan(front: Points, framework: str) -> str:
    """Return why no plan fits, given the Pareto front in the order of increasing memory."""
    if not len(front):
        return f"no plan of {framework} satisfies the policy"
    return f"every plan of {framework} takes at least {front.memory[0] / 1e9:.6g} GB of memory"
