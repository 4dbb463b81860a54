"""The headline of a result: admitted demands, compared with earliest deadline first."""

from collections.abc import Iterator
from dataclasses import replace

from planner.models.base.quantities import DURATION
from planner.models.base.readable import counted, readable
from planner.models.entanglement_scheduling.evaluation.allocation import allocation_remark
from planner.models.entanglement_scheduling.instance import EntanglementScheduling
from planner.models.entanglement_scheduling.plan import EntanglementPlan
from planner.models.entanglement_scheduling.proofs.node_use import demand_values
from planner.models.entanglement_scheduling.question import span
from planner.models.entanglement_scheduling.timing import slot_advice
from planner.models.entanglement_scheduling.view import View
from planner.solvers.entanglement_scheduling.baselines.schedulers import edf_plan, tuned_edf_plan
from planner.solvers.entanglement_scheduling.sizes import estimate_intervals
from planner.solvers.headline import HIGHER, LOWER, Baseline, Headline, Outcome, joined

MAX_TASKS = 30
MAX_DEMANDS = 8
MAX_INTERVALS = 20_000
MAX_SLOTS = 20_000
"""Sizes up to which the baseline is scheduled; each demand needs a search for its protocols."""
LISTED = 8
"""Demands that a row of the overview names."""
NOTABLE_GAP = 1.2
"""Ratio of the requested to the admitted value, above which the headline names the scope."""

_OUTCOMES = {
    "throughput": "throughput {}",
    "goodput": "goodput {}",
    "latency": "total protocol latency {}",
    "demands": "{} served",
    "weight": "admitted weight {}",
}


def headline(
    instance: EntanglementScheduling, plan: EntanglementPlan, outcome: Outcome
) -> Headline:
    """Return the admitted demands, and say so if their rates or fidelities will not arrive."""
    view = instance.view
    admitted = len(plan.demand)
    demands = counted(len(view.demands), "task" if view.is_rigid else "demand")
    cycle = counted(view.hyperperiod, "slot")
    is_latency = outcome.objective == "latency"
    is_delivered = admitted and view.counts_pairs and outcome.objective == "throughput"
    is_small = (
        len(view.demands) <= (MAX_TASKS if view.is_rigid else MAX_DEMANDS)
        and view.hyperperiod <= MAX_SLOTS
        and estimate_intervals(instance) <= MAX_INTERVALS
    )
    # Latencies are sums, and comparable only over the same demands.
    is_comparable = not is_latency or all(demand.mandatory for demand in view.demands)
    # The published scheduler pins demands to qubits, which wastes a pool of several.
    is_fair = view.is_rigid or view.network.communication.max() == 1
    baseline = Baseline(
        name="earliest deadline first", method="rcpsp_np_edf", plan=lambda: edf_plan(instance)
    )
    baselines = [baseline] if admitted and is_small and is_comparable and is_fair else []
    if baselines and view.counts_pairs:
        name = "tuned earliest deadline first"
        baselines.append(Baseline(name=name, plan=lambda: tuned_edf_plan(instance)))
    if (even := outcome.baselines.get("even_allocation")) is not None:
        baselines = [Baseline(name="an even allocation", value=even)]
    decision = f"Admit {admitted:,} of {demands}"
    parts = Headline(
        decision=f"{decision} in a cycle of {cycle}" if admitted else decision,
        outcome="{} delivered as requested" if is_delivered else _OUTCOMES[outcome.objective],
        baselines=baselines,
        comparative=LOWER if is_latency else HIGHER,
        failures={"mandatory-missing": "rejects a mandatory demand"},
        remark=_remark(view, admitted, outcome),
        overview=list(_overview(view, plan, outcome)),
        exports=None if admitted else (),
    )

    def with_slot_advice() -> Headline:
        advice = slot_advice(instance, outcome.value)
        return replace(parts, remark=f"{parts.remark} {advice}".strip())

    return replace(parts, refined=with_slot_advice) if admitted < len(view.demands) else parts


def _overview(view: View, plan: EntanglementPlan, outcome: Outcome) -> Iterator[tuple[str, str]]:
    admitted = set(plan.demand.tolist())
    rejected = set(range(len(view.demands))) - admitted
    for label, indices in (("admitted", sorted(admitted)), ("rejected", sorted(rejected))):
        more = [f"{len(indices) - LISTED:,} more"] if len(indices) > LISTED else []
        if indices:
            yield label, joined([*map(view.described, indices[:LISTED]), *more])
    yield "cycle", readable(view.hyperperiod * view.slot, DURATION)
    if admitted and not view.is_rigid:
        yield "fidelity", f"{span(outcome.metrics['fidelity_decohered'])} at delivery"


def _remark(view: View, admitted: int, outcome: Outcome) -> str:
    """Return what the value leaves out: failed attempts, decoherence and other protocols."""
    attempts, pairs = outcome.metrics.get("throughput"), outcome.metrics.get("goodput")
    sentences = [spare] if admitted and (spare := allocation_remark(outcome.metrics)) else []
    if admitted and not view.counts_pairs and isinstance(pairs, float):
        sentences.append(
            f"Rates count attempts: {attempts:.4g} per second deliver {pairs:.3g} pairs."
        )
    if below := outcome.metrics.get("below_fidelity"):
        sentences.append(
            f"After decoherence, {below} of {admitted} will miss the minimum fidelity."
        )
    may_admit_more = outcome.bound_scope and not view.is_rigid and admitted < len(view.demands)
    if may_admit_more and demand_values(view).sum() > NOTABLE_GAP * outcome.value:
        sentences.append("Protocols other than the candidates might serve more.")
    return " ".join(sentences)
