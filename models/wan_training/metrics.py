"""Metrics of a synchronisation plan: required bandwidth, utilisation, overlap and memory.

Sites train one model and synchronise it over a slow link, once in a period of `plan.inner_steps`
steps. The layers are sent in groups, called *fragments*. *Utilisation* is the fraction of time that
the sites compute, and `curve_of` returns it as a function of an array of bandwidths in B/s.
"""

import numpy as np

from planner.models.base.evaluation import Metric
from planner.models.base.measures import Measure
from planner.models.base.quantities import DURATION, LINK_RATE, SIZE
from planner.models.wan_training.costs import INNER_COPIES, largest_fragment, memory_overhead
from planner.models.wan_training.hiding import hiding_of
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import SchedulePlan
from planner.models.wan_training.timing import all_reduce_bytes
from planner.models.wan_training.utilisation import (
    co2_utilisation,
    curve_of,
    diloco_utilisation,
    grid,
    required_bandwidth,
)

METRICS = {
    "required_bandwidth": Measure(
        meaning="Minimum bandwidth per site that reaches the target utilisation.", unit=LINK_RATE
    ),
    "utilisation": Measure(
        meaning="Fraction of time spent computing, at the link's bandwidth.",
        sense="max",
        is_main=True,
    ),
    "ring": Measure(meaning="Ring order of the sites of `link.between`.", is_main=True),
    "ring_bandwidth": Measure(
        meaning="Bandwidth of the ring's slowest link.", unit=LINK_RATE, sense="max", is_main=True
    ),
    "slowest_link": Measure(meaning="The two sites of that link.", is_main=True),
    "memory_overhead": Measure(meaning="Memory beyond plain data parallelism.", unit=SIZE),
    "synchronisation_period": Measure(
        meaning="Steps between two synchronisations of the same parameters.", unit="steps"
    ),
    "staleness": Measure(meaning="Steps computed while an all-reduce is in flight.", unit="steps"),
    "schedule": Measure(meaning="`dp`, `diloco`, `streaming`, `overlap` or `co2`.", is_main=True),
    "bits": Measure(meaning="Bits per parameter on the link.", is_main=True),
    "fragments": Measure(meaning="Groups of layers that are synchronised separately."),
    "overlap_steps": Measure(
        meaning="Extra steps before the result of an all-reduce is needed.", unit="steps"
    ),
    "required_gbit_s": Measure(
        meaning="Bandwidth for the target, according to `search.rule`.",
        label="bandwidth for the target",
        unit="Gbit/s",
    ),
    "required_gbit_s_printed": Measure(
        meaning="Bandwidth for the target, rounded as in the published table.",
        label="bandwidth as published",
        unit="Gbit/s",
    ),
    "sufficient_gbit_s": Measure(
        meaning="Minimum bandwidth that reaches the target, regardless of `search.rule`.",
        label="sufficient bandwidth",
        unit="Gbit/s",
    ),
    "memory_overhead_ratio": Measure(
        meaning="Memory overhead relative to the parameters and moments of the inner optimiser."
    ),
    "bytes_per_step": Measure(meaning="Bytes that a site sends per step, on average.", unit=SIZE),
    "peak_bandwidth_cut": Measure(
        meaning="Factor by which a fragment is smaller than the model.", sense="max"
    ),
    "hidden_from_gbit_s": Measure(
        meaning="Bandwidth above which no step waits for a fragment that has the link to itself.",
        label="bandwidth for full overlap",
        unit="Gbit/s",
    ),
    "fragment_window": Measure(
        meaning="Longest transfer time of each fragment that is fully overlapped.", unit=DURATION
    ),
    "all_reduce_time": Measure(meaning="Time to send the whole model.", unit=DURATION),
    "fragment_transfer": Measure(meaning="Time to send each fragment.", unit=DURATION),
    "fragment_hidden": Measure(meaning="1 for each fragment that fits its window."),
    "closed_form_utilisation": Measure(
        meaning="Long-run utilisation, where a closed form is known.", sense="max"
    ),
    "curve_gbit_s": Measure(
        meaning="Bandwidths at which the utilisation curve is evaluated.",
        label="bandwidths of the curve",
        unit="Gbit/s",
    ),
    "utilisation_curve": Measure(meaning="Utilisation at each of these bandwidths."),
}

GBIT = 1e9 / 8
"""Bytes per second of one Gbit/s."""


def plan_metrics(
    instance: WanTraining, plan: SchedulePlan, objective: float | None
) -> dict[str, Metric]:
    """Return the metrics of a plan; `objective` is `None` if the target is out of reach."""
    # Some metrics refer to one bandwidth: the link's, or else the one that the plan requires.
    bandwidth = instance.link.bandwidth
    if bandwidth is None and instance.objective == "required_bandwidth":
        bandwidth = objective

    curve = curve_of(instance, plan)
    utilisation = None
    if bandwidth is not None:
        utilisation = float(curve(np.array([bandwidth]))[0])

    model = instance.model
    # Even without a slow link, a site keeps `INNER_COPIES` copies: parameters and Adam's moments.
    inner_state_bytes = INNER_COPIES * model.copy_bytes * model.parameters
    grid_points = grid(instance.search)  # Bandwidths in B/s.
    fragment_count = len(plan.send_step)  # Each fragment has one step at which it is sent.
    return {
        "schedule": plan.schedule,
        "bits": plan.bits,
        "fragments": fragment_count,
        "overlap_steps": plan.overlap_steps,
        "utilisation": utilisation,
        **_target_metrics(instance, plan),
        "memory_overhead_ratio": memory_overhead(instance, plan) / inner_state_bytes,
        "bytes_per_step": all_reduce_bytes(instance, plan) / plan.inner_steps,
        "peak_bandwidth_cut": model.layers / largest_fragment(plan),  # Both count layers.
        **_overlap_metrics(instance, plan, bandwidth),
        "curve_gbit_s": (grid_points / GBIT).tolist(),
        # The running maximum removes dips that are due to rounding.
        "utilisation_curve": np.maximum.accumulate(curve(grid_points)).tolist(),
    }


def round_as_published(bandwidth: float) -> float:
    """Convert B/s to Gbit/s, rounded as in the utilisation table of Streaming DiLoCo.

    The table rounds twice: 0.954 becomes 0.95 and then 0.9, as the float 0.95 is just below 0.95.
    """
    return round(round(bandwidth / GBIT, 2), 1)


def _target_metrics(instance: WanTraining, plan: SchedulePlan) -> dict[str, Metric]:
    """Return the bandwidths for the target utilisation; `None` if it is missing or out of reach."""
    metrics: dict[str, Metric] = {
        "required_gbit_s": None,
        "required_gbit_s_printed": None,
        "sufficient_gbit_s": None,
    }
    target = instance.target_utilisation
    if target is None:
        return metrics

    curve = curve_of(instance, plan)
    required = required_bandwidth(curve, target, instance.search)
    if required is not None:
        metrics["required_gbit_s"] = required / GBIT
        metrics["required_gbit_s_printed"] = round_as_published(required)

    # The instance's rule may round to a grid, whereas `continuous` gives the exact minimum.
    exact_search = instance.search.model_copy(update={"rule": "continuous"})
    sufficient = required_bandwidth(curve, target, exact_search)
    if sufficient is not None:
        metrics["sufficient_gbit_s"] = sufficient / GBIT
    return metrics


def _overlap_metrics(
    instance: WanTraining, plan: SchedulePlan, bandwidth: float | None
) -> dict[str, Metric]:
    """Return how long each fragment may take without stalling training, and how long it takes.

    The first time is the fragment's *window*. A fragment is *hidden* if its transfer fits into it,
    and `hiding.bandwidth` is the lowest bandwidth that hides all fragments, if any does.
    """
    # The first two metrics do not depend on the bandwidth, so any placeholder will do for them.
    hiding = hiding_of(instance, plan, bandwidth or GBIT)
    metrics: dict[str, Metric] = {
        "hidden_from_gbit_s": None if hiding.bandwidth is None else hiding.bandwidth / GBIT,
        "fragment_window": hiding.window.tolist(),
    }
    if bandwidth is None:
        return metrics

    all_reduce_time = float(hiding.transfer.sum())
    return metrics | {
        "all_reduce_time": all_reduce_time,
        "fragment_transfer": hiding.transfer.tolist(),
        "fragment_hidden": hiding.is_hidden.tolist(),
        "closed_form_utilisation": _closed_form_utilisation(instance, plan, all_reduce_time),
    }


def _closed_form_utilisation(
    instance: WanTraining, plan: SchedulePlan, all_reduce_time: float
) -> float | None:
    """Return the utilisation in the long run; `None` if no closed form is known."""
    model = instance.model
    if plan.schedule == "co2":
        utilisation = co2_utilisation(
            plan.inner_steps, model.step_time, np.array([all_reduce_time])
        )
        return float(utilisation[0])

    # The formula for DiLoCo assumes one all-reduce per layer, as do the simulation rules `table`,
    # which are those of Streaming DiLoCo's table. Data parallelism is DiLoCo with a period of 1.
    if instance.rules == "table" and plan.schedule in ("dp", "diloco"):
        return diloco_utilisation(plan.inner_steps, model.layers, model.step_time, all_reduce_time)
    return None
