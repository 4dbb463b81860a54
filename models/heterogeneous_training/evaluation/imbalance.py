"""How much routing imbalance the memory of a mixture-of-experts plan tolerates."""

import math
from collections.abc import Iterator

from planner.models.base.evaluation import PlanWarning
from planner.models.costs.activations import worst_expert_load
from planner.models.descriptions.job import EXPERT_LOADS
from planner.models.heterogeneous_training.input.fields import Limits
from planner.models.heterogeneous_training.simulation.iteration import Iteration

USUAL_LOAD = EXPERT_LOADS[0]


def tolerated_imbalance(iteration: Iteration) -> float:
    """Return the multiple of the mean expert load at which the first GPU reaches its memory limit.

    The GPU has that load in all its layers at once. The result is infinite if even the worst
    routing fits.
    """
    view, plan, model = iteration.view, iteration.plan, iteration.view.transformer
    worst = float(worst_expert_load(plan.expert, model.experts or 1, model.experts_per_token or 1))
    if worst <= 1:
        return math.inf

    # Memory is nearly linear in the load. The secant is exact at the load that the plan must bear.
    planned = view.training.effective_expert_load
    load = min(planned if planned > 1 else USUAL_LOAD, worst)
    training = view.training.model_copy(update={"expert_load": load})
    # A lower `memory_share` is headroom that the user has set aside for this.
    share = max(view.given.limits.memory_share, Limits().memory_share)
    limits = view.given.limits.model_copy(update={"memory_share": share})
    loaded = Iteration(view.with_fields(training=training, limits=limits), plan, simulate=False)

    tolerated = math.inf
    for stage in loaded.stages:
        if stage.headroom > 0:
            free = stage.whole_limit - stage.memory
            tolerated = min(tolerated, 1 + (load - 1) * free / stage.headroom)
    return tolerated if tolerated < worst else math.inf


def routing_warnings(iteration: Iteration, *, is_calibrated: bool) -> Iterator[PlanWarning]:
    """Yield what uneven routing does to the time, and which load the memory tolerates."""
    tolerated = tolerated_imbalance(iteration)
    is_tight = iteration.view.training.chooses_expert_load and 1 <= tolerated < USUAL_LOAD
    if is_tight:
        recomputes_all = all(stage.recompute == "full" for stage in iteration.plan.stages)
        more = "GPUs" if recomputes_all else "GPUs or recomputation"
        message = (
            f"{_memory_words(tolerated)} Real routing often reaches {USUAL_LOAD:g}. Add {more}, "
            "or state the load that you expect."
        )
        yield PlanWarning(code="expert-headroom-low", field="job.expert_load", message=message)
    if is_calibrated:
        return

    message = (
        "Tokens are assumed to spread evenly over the experts. With real routing Qwen3-235B lost 8 "
        "to 20 % of its throughput (Megatron-MoE-ModelZoo)."
    )
    fits = all(stage.memory <= stage.memory_limit for stage in iteration.stages)
    if fits and math.isinf(tolerated):
        message += " The memory suffices for any routing."
    elif fits and tolerated >= 1 and not is_tight:
        message += (
            f" {_memory_words(tolerated)} Routing is least even in the first few hundred steps; "
            "for more headroom, raise `training.expert_load`."
        )
    yield PlanWarning(code="even-routing-assumed", field="training.expert_load", message=message)


def _memory_words(tolerated: float) -> str:
    load = math.floor(100 * tolerated) / 100
    return f"The memory suffices until a GPU gets {load:.2f} times the mean load in all its layers."
