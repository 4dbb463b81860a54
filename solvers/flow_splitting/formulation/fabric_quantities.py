"""Linear expressions over the program of a fabric without parallel links."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Any

from planner.models.flow_splitting.instance import FlowSplitting
from planner.solvers.flow_splitting.formulation.steps import StepModel


def link_traffic(
    instance: FlowSplitting, models: Sequence[StepModel], link_times: Iterable[Any]
) -> list[Any]:
    """Return the entries of `traffic` on links; 0 where the program has no variable.

    `link_times` has an expression for each row of each model's `capacity`, in their order.
    """
    times = iter(link_times)
    traffic: dict[int, Any] = defaultdict(int)
    for step, model in zip(instance.view.steps, models, strict=True):
        assert model.routes is not None
        for link in model.capacity:
            traffic[link] += step.repeat * float(model.routes.rate[link]) * next(times)
    return [traffic[link] for link in instance.switches.working.tolist()]
