"""The headline: where to split the network, against running it in one place."""

from planner.models.network_split.evaluate import SplitPlan
from planner.models.network_split.instance import NetworkSplit
from planner.solvers.headline import Baseline, Headline, Outcome, named


def headline(instance: NetworkSplit, plan: SplitPlan, outcome: Outcome) -> Headline:
    """Return the split, and its latency or the time between results."""
    view = instance.view
    local = plan.local(view)
    device = Baseline(name="all on the device", method="device")
    cloud = Baseline(name="all in the cloud", method="cloud")

    # A plan is not compared with the baseline that it equals.
    if local.all():
        decision = "Run all layers on the device"
        baselines = [cloud]
    elif not plan.device:
        decision = "Run all layers in the cloud"
        baselines = [device]
    else:
        decision = f"Split after {named([view.names[node] for node in view.sent(local)])}"
        baselines = [device, cloud]

    return Headline(
        decision=decision,
        outcome="latency {}" if outcome.objective == "latency" else "one result every {}",
        baselines=baselines,
    )
