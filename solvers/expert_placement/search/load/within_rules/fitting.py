"""The method that fits the default plan to `constraints`; first its trial, if it has one.

1. An LP repairs each layer that violates a rule. If moves count, it repairs the current placement.
2. A descent balances these layers again, by changes that keep the rules.
3. A layer of a prefill keeps its groups on their nodes if it had them there, and that is faster.
4. Small layers go on to the exact programs of `packing`.
"""

from collections.abc import Sequence
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import BoolArray, IntArray
from planner.models.base.readable import counted
from planner.models.constraints.rule import Rule
from planner.models.expert_placement.costs.objectives import moves
from planner.models.expert_placement.costs.placed_by_time import is_placed_by_time
from planner.models.expert_placement.evaluate import scored_pair
from planner.models.expert_placement.evaluation.quantities import copies_of, expert_rules
from planner.models.expert_placement.evaluation.violations import (
    constraint_violations,
    surplus_groups,
)
from planner.models.expert_placement.instance import ExpertPlacement
from planner.models.expert_placement.plan import Placement, Trial
from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.threads import blas_threads
from planner.solvers.expert_placement.common.answers import answer_of
from planner.solvers.expert_placement.common.applicability import fits_packing, refuses_packing
from planner.solvers.expert_placement.search.load import packing
from planner.solvers.expert_placement.search.load.migration import plan_migration
from planner.solvers.expert_placement.search.load.stages.finishing import with_shares
from planner.solvers.expert_placement.search.load.stages.locality import (
    faster_of_each_layer,
    with_groups_on_nodes,
)
from planner.solvers.expert_placement.search.load.within_rules.descent import (
    balanced_within,
    row_tables,
)
from planner.solvers.expert_placement.search.load.within_rules.refutation import (
    answer_without_plan,
)
from planner.solvers.expert_placement.search.load.within_rules.repair import (
    UnrepairedLayerError,
    broken_layers,
    repaired_layers,
)
from planner.solvers.rebalancing.policy import preserve_slots

TRIAL_TIME_SHARE = 0.5
"""Share of a time limit for the descent of the trial."""


def fit(instance: ExpertPlacement, run: Run) -> Answer:
    """Return a plan within the rules, from the answer without them in the option `start`."""
    view = instance.view
    relaxed: Answer = run.options["start"]
    assert isinstance(relaxed.plan, Placement)
    fitter = Fitter(instance, expert_rules(instance), is_unfinished=relaxed.stopped_by == "time")

    whole_run = run.part()  # It records whether any of its parts was stopped.
    with blas_threads(run.budget.workers):
        try:
            trial, donor = fitter.trial(relaxed.plan, run, whole_run.part(TRIAL_TIME_SHARE))
            start = fitter.repaired(view, relaxed.plan, run, donor)
        except UnrepairedLayerError as error:
            return answer_without_plan(view, fitter.rules, error, run)

        fitter.report(start, run)
        answer = fitter.improved(view, relaxed.plan, start, whole_run)

    if answer.plan is not None:
        answer = replace(answer, plan=answer.plan.model_copy(update={"trial": trial}))
    return replace(answer, stopped_by=run.stopping() or whole_run.ended_by or answer.stopped_by)


class Fitter:
    """Fits a plan and its trial to the same rules, each on its own view of the loads.

    If the search without rules `is_unfinished`, the layers that meet them are searched further too.
    """

    def __init__(
        self, instance: ExpertPlacement, rules: Sequence[Rule], *, is_unfinished: bool
    ) -> None:
        self.rules = rules
        self._view = instance.view
        self._rows = row_tables(instance.view, self.rules)
        self._is_small = refuses_packing(instance) is None and fits_packing(instance) is not None
        self._is_unfinished = is_unfinished

    def trial(
        self, relaxed: Placement, run: Run, descent_run: Run
    ) -> tuple[Trial | None, IntArray | None]:
        """Return the fitted trial of a plan, if any, and layers from which the plan can start.

        The plan may profit from its trial, whereas the trial must not see the held-out steps.
        """
        pair = scored_pair(self._view, relaxed) if self._view.trial else None
        if pair is None:
            return None, None

        view, plan = pair
        start = self.repaired(view, plan, run)
        self.report(start, run)
        found = self.improved(view, plan, start, descent_run).plan
        if not isinstance(found, Placement):
            return None, None

        trial = Trial(experts=found.experts, shares=found.shares, checksum=view.profile.checksum)
        # Each search with moves starts from the fewest.
        return trial, None if view.counts_moves else found.by_gpu(view)

    def repaired(
        self, view: View, plan: Placement, run: Run, donor: IntArray | None = None
    ) -> IntArray:
        """Return a placement that meets the rules, if possible with layers of `donor`, which does.

        Raises `UnrepairedLayerError`.
        """
        placed = plan.by_gpu(view).copy()
        layers = np.flatnonzero(self._broken_layers(view, placed))
        if donor is not None:
            placed[layers] = donor[layers]
        elif view.counts_moves and (len(layers) or self._is_unfinished):
            assert view.current is not None
            placed = repaired_layers(view, self.rules, view.current, np.arange(view.layers), run)
        else:
            placed[layers] = repaired_layers(view, self.rules, placed, layers, run)
        return placed

    def report(self, placed: IntArray, run: Run) -> None:
        """Keep a repaired placement in case the run is stopped, unless it has too many moves."""
        if not any(constraint_violations(self._view, placed)):
            run.report("search", answer=answer_of(self._view, placed))

    def improved(self, view: View, plan: Placement, start: IntArray, run: Run) -> Answer:
        """Return the best answer from `start`, the result of `repaired` for `plan`."""
        relaxed = plan.by_gpu(view)
        is_broken = self._broken_layers(view, relaxed)
        is_open = is_broken | self._is_unfinished
        if not is_open.any():
            return answer_of(view, relaxed, shares=plan.shares)

        if view.counts_moves:
            fresh = np.where(is_broken[:, None, None], start, relaxed)
            placed = plan_migration(view, fresh, run, start, rows=self._rows)
        else:
            placed = balanced_within(view, self._rows, start, is_open, run)

        if placed is None:
            needed = counted(int(moves(view, start).sum()), "move")
            note = f"Meeting `constraints` took {needed}, more than `limits.moves` allows."
            answer = Answer(notes=(note,))
        else:
            if is_placed_by_time(view):
                placed = self._with_faster_groups(view, relaxed, placed, run)
            if view.current is not None:
                placed = preserve_slots(placed, view.current)
            answer = with_shares(view, placed, None, run)

        if self._is_small and not is_placed_by_time(view):
            return packing.within_rules(view, self.rules, answer, run)
        return answer

    def _with_faster_groups(
        self, view: View, relaxed: IntArray, placed: IntArray, run: Run
    ) -> IntArray:
        """Return `placed`, with groups on nodes where `relaxed` has them and that is faster."""
        grouped_view = with_groups_on_nodes(view)
        is_grouped = (surplus_groups(grouped_view, relaxed) <= 0).all(axis=1)
        if not is_grouped.any():
            return placed

        start = placed.copy()
        try:
            layers = np.flatnonzero(is_grouped)
            start[layers] = repaired_layers(grouped_view, self.rules, relaxed, layers, run)
        except UnrepairedLayerError:  # The rules spread a group over nodes, or time has run out.
            return placed

        grouped = balanced_within(grouped_view, self._rows, start, is_grouped, run)
        return faster_of_each_layer(view, placed, grouped)

    def _broken_layers(self, view: View, placed: IntArray) -> BoolArray:
        return broken_layers(view, self.rules, copies_of(view, placed))
