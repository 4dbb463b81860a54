"""Sample statistics of the time under ECMP, for the baseline and for partially pinned plans."""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.flow_splitting.costs.nic_time import host_time, nic_time
from planner.models.flow_splitting.evaluation.startup import startup_time
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.plan import ExplicitPlan
from planner.models.flow_splitting.plans.ecmp_step import Forwarding
from planner.models.flow_splitting.plans.hashing import link_times
from planner.solvers.contract import Answer, Spread
from planner.solvers.flow_splitting.common.answer import answer_for, simple_proofs


def hashed_answer(
    instance: FlowSplitting, plan: ExplicitPlan, steps: list[Forwarding] | None = None
) -> Answer:
    """Return a plan that leaves flows to ECMP, with its mean time and the spread of the samples.

    `steps` may give the `forwarding` of a plan that differs only in its queue pairs.
    """
    link_time = link_times(instance.view, plan, steps)
    spread = statistics(instance, link_time, seed=0)["completion_time"]
    proofs = simple_proofs(instance.view)
    spreads = {"paced_time" if instance.workload.jobs else "completion_time": spread}
    return answer_for(instance, plan, proofs, objective=spread.mean, statistics=spreads)


def statistics(
    instance: FlowSplitting, link_time: FloatArray, seed: int, *, with_startup: bool = False
) -> dict[str, Spread]:
    """Return the spread of each metric over the samples, by the metric's name.

    `link_time[sample, step]` is the time of the busiest link. The metrics are the completion time,
    the total time if `with_startup`, and the ratio of link time to NIC time if NICs have rates.
    """
    view = instance.view
    repeat = np.array([step.repeat for step in view.steps], dtype=np.float64)
    nic = np.array([nic_time(view, step) or 0.0 for step in view.steps])
    total_nic_time = np.array([host_time(view, step) or 0.0 for step in view.steps]) @ repeat

    times = np.maximum(link_time, nic) @ repeat
    spreads = {"completion_time": spread_of(times, seed)}

    # Without this, a study would set one sample with start-up beside the mean without it.
    if with_startup:
        startup = startup_time(instance, float(total_nic_time))
        if startup is not None:
            spreads["alpha_beta_time"] = spread_of(times + startup, seed)

    if total_nic_time > 0:
        spreads["load_ratio"] = spread_of(link_time @ repeat / total_nic_time, seed)
    return spreads


def spread_of(values: FloatArray, seed: int) -> Spread:
    """Return the statistics of the values of independent samples."""
    low, high = np.quantile(values, [0.05, 0.95])
    deviation = float(values.std(ddof=1)) if len(values) > 1 else 0.0
    return Spread(
        mean=float(values.mean()),
        p5=float(low),
        p95=float(high),
        stderr=deviation / len(values) ** 0.5,
        draws=len(values),
        seed=seed,
    )
