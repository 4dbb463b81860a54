"""The headline: the synchronisation schedule, against data parallelism and DiLoCo."""

from planner.models.base.readable import counted
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import SchedulePlan, count_variants
from planner.solvers.headline import HIGHER, LESS, Baseline, Headline, Outcome

MOST_SITES = 8
MOST_VARIANTS = 500
"""Sizes up to which the baselines are simulated."""

_NAMES = {
    "dp": "data parallelism",
    "diloco": "DiLoCo",
    "streaming": "Streaming DiLoCo",
    "overlap": "overlapped Streaming DiLoCo",
    "co2": "CO2",
}


def headline(instance: WanTraining, plan: SchedulePlan, outcome: Outcome) -> Headline:
    """Return the schedule, and the bandwidth that it needs or the utilisation that it reaches."""
    every = "step" if plan.inner_steps == 1 else f"{plan.inner_steps:,} steps"
    fragments = len(plan.send_step)
    what = f" {counted(fragments, 'fragment')}" if fragments > 1 else ""
    is_small = (
        len(instance.link.sites) <= MOST_SITES and count_variants(instance.choices) <= MOST_VARIANTS
    )
    is_utilisation = outcome.objective == "utilisation"
    outcome_text = "predicted compute utilisation {}"
    if not is_utilisation and (target := instance.target_utilisation) is not None:
        outcome_text = f"predicted {{}} needed for {100 * target:g} % utilisation"
    return Headline(
        decision=f"Train with {_NAMES[plan.schedule]}, synchronising{what} every {every} "
        f"at {plan.bits:g} bits",
        outcome=outcome_text,
        is_share=is_utilisation,
        baselines=[
            Baseline(name=_NAMES[name], method=name)
            for name in ("dp", "diloco")
            if is_small and name in instance.choices.schedules and name != plan.schedule
        ],
        comparative=HIGHER if is_utilisation else LESS,
        failures={"target-missed": "misses that target"},
    )
