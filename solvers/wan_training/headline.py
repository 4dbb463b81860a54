"""The headline: the synchronisation schedule, against data parallelism and DiLoCo."""

from functools import partial

from planner.models.base.readable import counted
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import RingPlan, SchedulePlan, count_variants
from planner.models.wan_training.ring import slowest_hop, with_uniform_link
from planner.solvers.contract import Run
from planner.solvers.headline import HIGHER, LESS, Baseline, Headline, Outcome
from planner.solvers.wan_training import exhaustive
from planner.solvers.wan_training.ring import as_ring_plan

MAX_SITES = 8
MAX_VARIANTS = 500
"""Baselines must be quick, so larger instances are shown without them."""

_NAMES = {
    "dp": "data parallelism",
    "diloco": "DiLoCo",
    "streaming": "Streaming DiLoCo",
    "overlap": "overlapped Streaming DiLoCo",
    "co2": "CO2",
}


def headline(instance: WanTraining, plan: SchedulePlan, outcome: Outcome) -> Headline:
    """Return the schedule, and the bandwidth that it needs or the utilisation that it reaches."""
    # The printer puts the objective in place of the braces.
    is_utilisation = outcome.objective == "utilisation"
    outcome_text = "predicted compute utilisation {}"
    if not is_utilisation and instance.target_utilisation is not None:
        percent = 100 * instance.target_utilisation
        outcome_text = f"predicted {{}} needed for {percent:g} % utilisation"

    is_too_large = (
        len(instance.link.sites) > MAX_SITES or count_variants(instance.choices) > MAX_VARIANTS
    )
    return Headline(
        decision=_decision(plan),
        outcome=outcome_text,
        is_share=is_utilisation,
        is_too_large=is_too_large,
        baselines=[] if is_too_large else _baselines(instance, plan),
        comparative=HIGHER if is_utilisation else LESS,
        failures={"target-missed": "misses that target"},
    )


def _decision(plan: SchedulePlan) -> str:
    """Return a sentence such as `Train with DiLoCo, synchronising every 100 steps at 4 bits`."""
    text = f"Train with {_NAMES[plan.schedule]}, synchronising"
    fragments = len(plan.send_step)
    if fragments > 1:
        text += f" {counted(fragments, 'fragment')}"

    if plan.inner_steps == 1:
        text += " every step"
    else:
        text += f" every {plan.inner_steps:,} steps"
    return f"{text} at {plan.bits:g} bits"


def _baselines(instance: WanTraining, plan: SchedulePlan) -> list[Baseline]:
    """Return data parallelism and DiLoCo, if the choices allow them and the plan differs."""
    baselines = []
    for method in ("dp", "diloco"):
        if method not in instance.choices.schedules or method == plan.schedule:
            continue

        # A baseline must not call a solver, so it reuses the plan's ring instead of finding one.
        make_plan = None
        if isinstance(plan, RingPlan):
            make_plan = partial(_baseline_on_ring, instance, plan.ring, method)
        baselines.append(Baseline(name=_NAMES[method], method=method, plan=make_plan))
    return baselines


def _baseline_on_ring(instance: WanTraining, ring: tuple[str, ...], method: str) -> RingPlan | None:
    """Return a baseline's plan on the given ring; `None` if the ring uses a missing link."""
    bandwidth = slowest_hop(instance.link, ring).bandwidth
    if bandwidth == 0:
        return None

    solve_baseline = getattr(exhaustive, method)
    answer = solve_baseline(with_uniform_link(instance, bandwidth), Run())
    return as_ring_plan(answer.plan, ring)
