"""The headline of a placement: its objective's comparison, with memory, moves and exports."""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.quantities import DURATION, SIZE
from planner.models.base.readable import Aside, counted, readable
from planner.models.expert_placement.costs.memory import memory_fix, memory_taken, missing_memory
from planner.models.expert_placement.costs.objectives import by_expert
from planner.models.expert_placement.input.engine_support import family_of
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.reporting.engine_advice import sglang_refusal
from planner.models.expert_placement.view import View
from planner.solvers.expert_placement.reporting.balance import balance_headline
from planner.solvers.expert_placement.reporting.rivals import TIE
from planner.solvers.expert_placement.reporting.traffic import traffic_headline
from planner.solvers.headline import Headline, Outcome

_SYNTHETIC = "The loads are synthetic; replace them with `workload.loads.file`."


def headline(instance: ExpertPlacement, plan: Placement, outcome: Outcome) -> Headline:
    """Return the placement, with its gain on held-out tokens where there are any."""
    view = instance.view
    parts = (balance_headline if instance.balances else traffic_headline)(view, plan, outcome)
    overview = list(_overview(view, plan, outcome))
    details = [*_moves(view, outcome), *parts.details]
    parts = replace(parts, overview=overview, details=details)

    memory = outcome.metrics.get("memory_per_gpu")
    if missing_memory(view, memory) is not None:
        return replace(
            parts,
            decision="The experts do not fit",
            reason=f"they take {memory_taken(view, memory)}",
            remark=f"The table assumes enough memory. To make the experts fit, {memory_fix(view)}.",
            can_run=False,
        )

    if instance.workload.is_synthetic:
        parts = replace(parts, remark=f"{parts.remark} {_SYNTHETIC}".strip())
    if instance.runtime_model == "context_coherent" and not view.fills_slots:
        return replace(parts, exports=["exflow"])
    if refusal := sglang_refusal(view):
        details.append(("engines", refusal))
    return replace(parts, details=details, exports=["sglang", "eplb"])


def _overview(view: View, plan: Placement, outcome: Outcome) -> Iterator[tuple[str, str]]:
    held = f"up to {counted(outcome.metrics['experts_per_gpu'], 'expert')} over all layers"
    size = outcome.metrics.get("memory_per_gpu")
    yield "per GPU", f"{held}, in {readable(size, SIZE)}" if size else held

    replicas = by_expert(plan.by_gpu(view), view.experts) - 1
    if replicated := np.count_nonzero(replicas):
        yield "replicated", f"{replicated:,} of the {replicas.size:,} experts of all layers"
    if replicas.max() > 1:
        layer, expert = divmod(int(replicas.argmax()), view.experts)
        most = f"Expert {expert} of MoE layer {layer} has the most replicas: {replicas.max()}."
        yield "", Aside(most)

    family = family_of(view.model.name)
    if family and not (family.sglang == "replicas" and family.has_deepep):
        return
    if outcome.metrics.get("peak_to_average_sglang", 0) > outcome.metrics["peak_to_average"] + TIE:
        yield "with DeepEP", "SGLang uses the nearest replica; `--set split=nearest` plans for that"


def _moves(view: View, outcome: Outcome) -> Iterator[tuple[str, str]]:
    metrics = outcome.metrics
    if size := metrics.get("migration_size"):
        text = f"{readable(size, SIZE)} of weights"
        if pause := metrics.get("migration_pause"):
            text += f", a pause of {readable(pause, DURATION)}"
        yield "to copy", text
    if view.price and metrics["moves"]:
        price = view.price * metrics["moves"]
        yield "price", Aside(f"The moves add {price:,.6g} to the objective.")
