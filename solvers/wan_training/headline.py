"""The headline: the synchronisation schedule, against data parallelism and DiLoCo."""

from functools import partial

from planner.models.base.readable import counted
from planner.models.wan_training.instance import WanTraining
from planner.models.wan_training.plan import RingPlan, SchedulePlan, count_variants
from planner.models.wan_training.ring import evenly, hops
from planner.solvers.contract import Run
from planner.solvers.headline import HIGHER, LESS, Baseline, Headline, Outcome
from planner.solvers.wan_training import exhaustive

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
        is_too_large=not is_small,
        baselines=[
            Baseline(
                name=_NAMES[name],
                method=name,
                plan=partial(_on_ring, instance, plan, name)
                if isinstance(plan, RingPlan)
                else None,
            )
            for name in ("dp", "diloco")
            if is_small and name in instance.choices.schedules and name != plan.schedule
        ],
        comparative=HIGHER if is_utilisation else LESS,
        failures={"target-missed": "misses that target"},
    )


def _on_ring(instance: WanTraining, plan: RingPlan, method: str) -> RingPlan | None:
    """Return a baseline's schedule on the ring of the plan; finding a ring needs a solver."""
    rate = min(hops(instance.link, plan.ring))[0]
    found = getattr(exhaustive, method)(evenly(instance, rate), Run()).plan if rate else None
    return found and RingPlan(**{**dict(found), "kind": "ring", "ring": plan.ring})
