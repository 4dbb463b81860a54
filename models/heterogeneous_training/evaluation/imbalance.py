"""How much routing imbalance the memory of a mixture-of-experts plan tolerates.

The *load* of a GPU is the number of tokens routed to its experts, as a multiple of the mean. Time
and memory are predicted for even routing, at a load of 1. Memory grows nearly linearly with the
load, so one further evaluation at a higher load gives the load at which a stage runs out of memory.
"""

import math
from collections.abc import Iterator

from planner.models.base.evaluation import PlanWarning
from planner.models.costs.activations.standard import worst_expert_load
from planner.models.descriptions.job import EXPERT_LOADS
from planner.models.heterogeneous_training.input.fields import Limits
from planner.models.heterogeneous_training.simulation.iteration import Iteration

USUAL_LOAD = EXPERT_LOADS[0]
"""The load for which a search leaves memory by default, if it can."""


def tolerated_imbalance(iteration: Iteration) -> float:
    """Return the multiple of the mean expert load at which the first GPU reaches its memory limit.

    `iteration` is the predicted training step of a plan. The GPU has that load in all its layers
    at once. The result is infinite if even the worst routing fits.
    """
    view = iteration.view
    plan = iteration.plan
    model = view.transformer

    # The highest load that any routing can cause, at the expert-parallel degree `plan.expert`. A
    # dense model counts as having one expert.
    worst_load = float(
        worst_expert_load(plan.expert, model.experts or 1, model.experts_per_token or 1)
    )
    if worst_load <= 1:
        return math.inf

    # Probe at the load that the plan must bear, so that the linear estimate is exact there. A load
    # of 1 would give no slope, so the usual load then takes its place.
    planned_load = view.training.effective_expert_load
    probe_load = min(planned_load if planned_load > 1 else USUAL_LOAD, worst_load)
    training = view.training.model_copy(update={"expert_load": probe_load})

    # A `memory_share` below the default is headroom that the user has set aside for imbalance,
    # so the probe may use it. `view.given` is the user's input.
    memory_share = max(view.given.limits.memory_share, Limits().memory_share)
    limits = view.given.limits.model_copy(update={"memory_share": memory_share})
    probe = Iteration(view.with_fields(training=training, limits=limits), plan, simulate=False)

    # A stage needs `memory` bytes at a load of 1, and `headroom` more at `probe_load`, so
    #     bytes(load) = memory + headroom * (load - 1) / (probe_load - 1).
    # Solve bytes(load) = `whole_limit`, the memory limit before any headroom is subtracted.
    tolerated = math.inf
    for stage in probe.stages:
        if stage.headroom > 0:
            spare_bytes = stage.whole_limit - stage.memory
            tolerated = min(tolerated, 1 + (probe_load - 1) * spare_bytes / stage.headroom)
    return tolerated if tolerated < worst_load else math.inf


def routing_warnings(iteration: Iteration, *, is_calibrated: bool) -> Iterator[PlanWarning]:
    """Yield warnings on what uneven routing does to the memory and the time of a plan.

    `is_calibrated` says that the cost constants are the user's own, in which case the general
    warning on even routing is left out.
    """
    tolerated = tolerated_imbalance(iteration)

    # If the user gives no load, the search chooses one, and may have settled for less than usual.
    # A tolerated load below 1 means that not even balanced routing fits.
    lacks_headroom = iteration.view.training.chooses_expert_load and 1 <= tolerated < USUAL_LOAD
    if lacks_headroom:
        message = f"{_tolerance_sentence(tolerated)} Real routing often reaches {USUAL_LOAD:g}."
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
    elif fits and tolerated >= 1 and not lacks_headroom:
        message += f" {_tolerance_sentence(tolerated)}"
    yield PlanWarning(code="even-routing-assumed", field="training.expert_load", message=message)


def _tolerance_sentence(tolerated: float) -> str:
    """Return a sentence with the tolerated load, rounded down so as not to overstate it."""
    load = math.floor(100 * tolerated) / 100
    return f"The memory suffices until a GPU gets {load:.2f} times the mean load in all its layers."
