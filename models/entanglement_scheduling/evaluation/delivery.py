"""What each admitted demand gets: fidelity, success, rate and regularity."""

from dataclasses import replace

import numpy as np

from planner.models.entanglement_scheduling.evaluation.preemption import stretched
from planner.models.entanglement_scheduling.evaluation.read_plan import Reading
from planner.models.entanglement_scheduling.evaluation.timetable import Rows
from planner.models.entanglement_scheduling.plan import EntanglementPlan, PreemptedPlan
from planner.models.entanglement_scheduling.protocols.physics import reaches
from planner.models.entanglement_scheduling.protocols.quality import Quality, assess
from planner.models.entanglement_scheduling.view import View


def delivered(view: View, plan: EntanglementPlan, reading: Reading) -> tuple[Quality, ...]:
    """Return the quality of each row of a plan that was read; none for rigid tasks.

    Pauses make pairs wait: the repetition that loses most by them counts. They make no attempt to
    generate a pair succeed, but more distillations fail.
    """
    if not isinstance(plan, PreemptedPlan) or not reading.qualities:
        return reading.qualities

    found = []
    for row, quality in enumerate(reading.qualities):
        want = view.demands[int(plan.demand[row])]
        source, target = want.source, want.target
        assert source is not None
        assert target is not None
        least = quality
        for begin, start in _patterns(plan, row):
            waited = assess(
                view.network, stretched(reading.protocols[row], begin, start), source, target
            )
            if isinstance(waited, Quality) and waited.decohered < least.decohered:
                least = replace(least, decohered=waited.decohered)
            if isinstance(waited, Quality) and view.counts_pairs:
                least = replace(least, success=min(least.success, waited.success))
        found.append(least)
    return tuple(found)


def _patterns(plan: PreemptedPlan, row: int) -> list[tuple[np.ndarray, np.ndarray]]:
    """Return the distinct ways in which repetitions of a row pause."""
    known: dict[tuple[tuple[int, int], ...], tuple[np.ndarray, np.ndarray]] = {}
    mine = np.flatnonzero(plan.row == row)
    for repetition in np.unique(plan.repetition[mine]):
        pieces = mine[plan.repetition[mine] == repetition]
        pieces = pieces[np.argsort(plan.start[pieces])]
        begin, start = plan.begin[pieces], plan.start[pieces]
        key = tuple(zip(begin.tolist(), (start - start[0]).tolist(), strict=True))
        known[key] = begin, start
    return list(known.values())


def below_fidelity(view: View, rows: Rows, qualities: tuple[Quality, ...]) -> int:
    """Return how many demands get less than their fidelity once waiting counts."""
    least = [view.demands[demand].min_fidelity for demand in rows.demand.tolist()]
    return sum(
        wanted is not None and not reaches(quality.decohered, wanted)
        for wanted, quality in zip(least, qualities, strict=False)
    )


def confidences(view: View, rows: Rows, qualities: tuple[Quality, ...]) -> list[float | None]:
    """Return the probability that each row's window brings its pairs; `None` without a window."""
    wants = [view.demands[demand] for demand in rows.demand.tolist()]
    return [
        want.request.probability(quality.success, want.period, shape.lanes)
        for want, quality, shape in zip(wants, qualities, rows.shapes, strict=True)
    ]
