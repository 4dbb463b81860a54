"""Constrained choice among the stored cases of a study, given the error of their predictions.

The field `choose` gives a goal and limits, such as the lowest cost with a duration of at most 30
days. Cases that differ only in their seed or failure form one *choice*, which has the number of its
first case. The choices are ranked by the goal, and narrowed down in steps:

1. A choice is *known* if it has a value in the goal and in every limited metric.
2. It is *valid* if none of its plans misses a requirement of the instance, as an overloaded link
   does.
3. It is *eligible* if its values also meet the limits.
4. It is *safe* if they still do at the unfavourable end of the likely range of a prediction.

The best eligible choice wins, but one that is safe goes before one that is not (`_is_doubtful`).
A known choice is *undecided* if its plans miss a limit that their bounds allow.
"""

import functools
from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import takewhile

from planner.models.base.performance import LATENCY
from planner.solvers.headline import joined
from planner.studies.definition.fields import Choose
from planner.studies.definition.figures import FIGURE, RUNNING
from planner.studies.definition.labels import one_value_of
from planner.studies.presentation import ranking, training
from planner.studies.presentation.choices import Choices
from planner.studies.presentation.columns import axis_column, case_column
from planner.studies.presentation.limits import Limit, best_possible, is_optimised, read_limits
from planner.studies.presentation.qualifications import error_words, running_words
from planner.studies.presentation.series import Series
from planner.studies.presentation.sheet import REPORT_ROWS, Column, Sheet
from planner.studies.presentation.table import CaseTable
from planner.studies.presentation.weighted_sum import formula


class Decision:
    """The answer to the field `choose`. Its lists of integers hold the numbers of choices.

    `choices.members` maps each choice to its cases. These differ in the seed, and on the *adverse*
    axes, such as failures. The *pooled* value of a choice is the mean over its seeds, at the worst
    values of the adverse axes.
    """

    def __init__(self, table: CaseTable, choose: Choose) -> None:
        self.cases = table
        self.choices = Choices(table, choose)
        self.axes = self.choices.axes
        """The axes that tell the choices apart."""
        self.noun = "size" if self.axes == ["GPUs"] else "case"
        """What sentences call a choice."""
        self.unfinished = {
            choice
            for choice, members in self.choices.members.items()
            if not all(entry.is_finished for entry in members)
        }
        """The choices with an interrupted case or one not run; no conclusion covers them."""
        # The costs of all cases in a named metric: its values, signed so that less is better.
        self._case_costs = functools.cache(lambda name: ranking.costs(table, table.series(name)))

        self.goal = self.choices.pooled(choose.goal)
        self._weights = choose.weights
        self.has_default_goal = not (choose.minimise or choose.maximise)
        self.figure = self.choices.pooled(FIGURE)
        self.limits = list(read_limits(choose, self.choices))
        self.limits_unknown_to_solver = [
            limit for limit in self.limits if limit.is_unknown_to_solver(table)
        ]
        """The limits that the solver did not know of, and that are only checked on its plans."""
        limited = [limit.series for limit in self.limits]
        self.compared = list({series.name: series for series in (self.goal, *limited)}.values())
        """The goal and the limited metrics, each once."""
        self.metrics = [series for series in self.compared if series.name not in self.axes]
        """Those of them that are no axes."""
        self.ignored_titles = self._ignored_titles()

        self.outdated = {
            choice
            for choice, members in self.choices.members.items()
            if any(entry.is_outdated for entry in members)
        }
        """The choices with a case whose recorded values today's formulas do not confirm."""
        self._decide([choice for choice in self.choices.members if self._is_known(choice)])
        self.waits_for_outdated = any(map(self._might_win, self.outdated))
        """Whether nothing is chosen, because an outdated choice might win."""
        if self.waits_for_outdated:
            self._decide([])

    def _decide(self, known: list[int]) -> None:
        """Take the steps of the module's docstring; the lists after `known` have the best first."""
        self.known = known
        ranked = self._ranked(self.known)
        self.closest = min(ranked, key=self._excess, default=None)
        """The known choice that misses the limits by the least."""

        self.missed_requirements = self._missed_requirements(ranked)
        self.valid = [choice for choice in ranked if choice not in self.missed_requirements]
        within_limits = [choice for choice in ranked if self._excess(choice) <= 0]
        self.passed_over = list(
            takewhile(lambda choice: choice in self.missed_requirements, within_limits)
        )
        """The choices that meet the limits and beat all eligible ones, but are not valid."""

        eligible_by_goal = [
            choice for choice in within_limits if choice not in self.missed_requirements
        ]
        doubtful = [choice for choice in eligible_by_goal if self._is_doubtful(choice)]
        reliable = [choice for choice in eligible_by_goal if not self._is_doubtful(choice)]
        self.eligible = reliable + doubtful
        self.safe = [choice for choice in self.valid if self._excess(choice, with_error=True) <= 0]
        self.chosen = self.eligible[0] if self.eligible else None

        self.better_but_doubtful: int | None = None
        """The eligible choice with the best goal, if it has lost because of its range."""
        if eligible_by_goal and eligible_by_goal[0] != self.chosen:
            self.better_but_doubtful = eligible_by_goal[0]

    @functools.cached_property
    def best_possible(self) -> list[Series]:
        """For each limit, the best values of the choices that their bounds allow."""
        # A relative limit only ranks the plans that were found.
        return [
            limit.series if limit.is_relative else best_possible(self.choices, limit.series)
            for limit in self.limits
        ]

    @functools.cached_property
    def undecided(self) -> list[int]:
        """The choices that miss a limit, but would meet all if they reached their bounds."""
        pairs = list(zip(self.limits, self.best_possible, strict=True))
        return [
            choice
            for choice in self.known
            if self._excess(choice) > 0
            and not any(limit.is_missed_by(best.values[choice]) for limit, best in pairs)
        ]

    @functools.cached_property
    def contenders(self) -> list[int]:
        """The undecided choices whose goal may be better than that of the chosen one."""
        if self.chosen is None:
            return self.undecided
        if not self.is_fixed(self.goal) and not is_optimised(self.cases, self.goal):
            return self.undecided  # Another plan may have any value of the goal.

        costs = ranking.costs(self.cases, best_possible(self.choices, self.goal))
        chosen_cost = ranking.costs(self.cases, self.goal)[self.chosen]
        return [choice for choice in self.undecided if costs[choice] < chosen_cost]

    @property
    def is_ruled_out(self) -> bool:
        """Whether it is proved of every finished choice that it cannot meet the limits."""
        if self.chosen is not None or self.undecided or self.limits_unknown_to_solver:
            return False

        without_values = self.choices.members.keys() - self.known - self.unfinished
        return all(
            any(entry.status == "infeasible" for entry in self.choices.members[choice])
            for choice in without_values
        )

    def _might_win(self, outdated: int) -> bool:
        """Return whether an outdated choice could beat the chosen one; its axes are certain."""
        if self.chosen is None or self.goal.name not in self.axes:
            return True
        costs = ranking.costs(self.cases, self.goal)
        return costs[outdated] <= costs[self.chosen]

    def _ignored_titles(self) -> list[str]:
        """Return the titles of the axes that the decision needs, but the model ignores."""
        table = self.cases
        if self.choices.effective_axes:
            # Some axis has an effect, so an ignored one matters only as the goal or in a limit.
            needed = [name for series in self.compared for name in series.sources]
        else:
            # The model ignores every axis along which there is something to choose.
            needed = self.choices.varied_axes
        return [table.titles[name] for name in dict.fromkeys(needed) if name in table.ignored_axes]

    def _is_known(self, choice: int) -> bool:
        if self.ignored_titles:  # Nothing can be decided by an axis that has no effect.
            return False
        if choice in self.outdated:
            return False
        return all(series.values[choice] is not None for series in self.compared)

    def _ranked(self, choices: Sequence[int]) -> list[int]:
        """Sort by the goal. Ties go to the widest margin to the limits, then to fewer idle GPUs."""
        costs = ranking.costs(self.cases, self.goal)

        def position(choice: int) -> tuple[float, float, int]:
            return costs[choice], self._excess(choice), training.idle_gpus(self.cases[choice])

        return sorted(choices, key=position)

    def _missed_requirements(self, choices: Sequence[int]) -> dict[int, str]:
        """Return the choices of which some case misses a requirement, with the words for it."""
        missed_requirements = {}
        for choice in choices:
            for entry in self.choices.members[choice]:
                if entry.missed_requirement:
                    missed_requirements[choice] = entry.missed_requirement
        return missed_requirements

    def _excess(self, choice: int, *, with_error: bool = False) -> float:
        """Return the largest relative violation of a limit; it is not positive if all are met.

        With `with_error`, the values are taken at the unfavourable end of their likely range.
        """
        excesses = (limit.excess(choice, with_error=with_error) for limit in self.limits)
        return max(excesses, default=0.0)

    def _is_doubtful(self, choice: int) -> bool:
        """Return whether a choice misses a limit at the adverse end of its likely range."""
        return self._excess(choice, with_error=True) > 0

    def is_fixed(self, series: Series) -> bool:
        """Return whether the choice alone decides a series, whatever the plan and the failure."""
        return series.is_fixed and set(series.sources).isdisjoint(self.choices.adverse_axes)

    def name(self, case: int) -> str:
        """Return the display name of a choice."""
        return self.cases.name_of(case, self.axes)

    @property
    def requirement(self) -> str:
        """What a choice must do, for example `finish within 30 days for every failure`."""
        text = joined([limit.text for limit in self.limits])
        nouns = [
            one_value_of(self.cases.titles[axis], is_failure=self.cases.lists_failures(axis))
            for axis in self.choices.adverse_axes
        ]
        if nouns:
            text += f" for every {joined(list(dict.fromkeys(nouns)))}"
        return text

    def deciding_case(self, choice: int) -> int:
        """Return the worst case of a choice, by the metric with the tightest limit."""
        tightest_first = sorted(self.limits, key=lambda limit: -limit.excess(choice))
        objective = self.cases.compared_series()
        candidates = [*(limit.series for limit in tightest_first), self.goal, objective]

        # An axis or a count of cables has the same value in all cases of the choice.
        metrics = (series for series in candidates if not self.is_fixed(series))
        metric = next(metrics, self.goal)
        directed_name = f"{metric.sense}:{metric.name}"  # `min:` or `max:` says what is better.
        return self.choices.worst_member(choice, self._case_costs(directed_name))

    def without_replanning(self) -> list[tuple[Series, Limit | None]]:
        """Return each limited metric, with its limit, if nobody replans after a failure.

        If no limited metric has such values, the study's main metric stands in, without a limit.
        The list is empty if there are no such values at all, or if `choose` already names them.
        """
        # *Running* values are what the intact system's plan achieves after a failure.
        table = self.cases
        has_running_values = bool(table.failovers)
        if not has_running_values or any(series.name == RUNNING for series in self.compared):
            return []

        limited: list[tuple[Series, Limit | None]] = []
        for limit in self.limits:
            replanned = table.series(limit.series.name)
            if running := table.running(replanned):
                running = replace(running, sense=limit.series.sense, unit=limit.series.unit)
                limited.append((self.choices.pooled(running), limit))
        if limited:
            return limited

        main_metric_running = self.choices.pooled(RUNNING)
        return [(main_metric_running, None)]

    def table(self) -> Sheet:
        """Return every choice with the compared values and a verdict."""
        table = self.cases
        verdicts = self.verdicts()
        verdict_words = verdicts
        if not self.limits:  # There is no limit to meet.
            verdict_words = ["" if verdict == "meets" else verdict for verdict in verdicts]
        metrics = list(self.metrics) or [self.figure]
        if self.has_default_goal and all(each.label != self.figure.label for each in metrics):
            metrics.insert(0, self.figure)
        columns = [
            case_column(table),
            *(axis_column(table, axis) for axis in self.axes),
            *(series.column() for series in (*self._other_terms(), *metrics)),
            Column("verdict", verdicts, words=verdict_words.__getitem__),
            *(series.column() for series, _ in self.without_replanning()),
            *training.columns(
                table, without=[*self._weights, *(each.name for each in self.compared)]
            ),
        ]

        rows = list(self.choices.members)
        if len(rows) > REPORT_ROWS:  # A table that is cut short must keep the best choices.
            closest_first = sorted(self.known, key=self._excess)
            best_first = [*self.eligible, *closest_first, *rows]
            rows = list(dict.fromkeys(best_first))  # Each choice keeps its first position.

        sheet = Sheet(self._title(), columns, rows, remarks=list(self._remarks(verdicts)))
        sheet = replace(sheet, columns=[*columns, *self._baseline_and_plan(sheet.shown_rows())])
        facts = [("goal", sheet.full_title)]
        if table.failovers:
            facts.append(("failover", running_words(table)))
        display = replace(sheet, title="", remarks=(), facts=facts)
        if self.choices.adverse_axes:  # A row has the values of its worst case, not of its first.
            display = replace(display, columns=display.columns[1:])

        if table.performances.unequal_slots:  # Programs also get the latency as it is stored.
            in_slots = self.choices.pooled(table.series(LATENCY))
            sheet = replace(sheet, columns=[*sheet.columns, in_slots.column()])
        return replace(sheet, display=display)

    def _other_terms(self) -> Iterator[Series]:
        """Yield the terms of the goal that have no column yet, so that the sum can be checked."""
        shown = {*self.axes, *(series.name for series in self.compared)}
        for series, weight in self.cases.terms:
            if series.name not in shown:
                # The worst value of a term is the one that worsens the sum.
                is_less_better = weight * self.goal.sign >= 0
                yield self.choices.pooled(replace(series, sense="min" if is_less_better else "max"))

    def verdicts(self) -> list[str]:
        """Return a verdict for each case number."""
        safe = set(self.safe)
        eligible = set(self.eligible)
        known = set(self.known)
        undecided = set(self.undecided)

        def verdict(choice: int) -> str:
            if choice == self.chosen:
                return "chosen"
            if choice in self.outdated:
                return "outdated"
            if choice in safe:
                return "meets"
            if choice in eligible:
                return "marginal"
            if choice in undecided:
                return "undecided"
            if choice in known:
                return self.missed_requirements.get(choice, "misses")
            members = self.choices.members.get(choice, ())
            if any(entry.status == "infeasible" for entry in members):
                return "no plan"
            if choice in self.unfinished and any(entry.row for entry in members):
                return "unfinished"
            entry = self.cases[choice]
            return "unknown" if entry.is_feasible else entry.status.replace("_", " ")

        return [verdict(entry.number) for entry in self.cases]

    def _title(self) -> str:
        goal = ranking.better(self.goal)
        return f"{goal} to {self.requirement}" if self.limits else goal

    def _remarks(self, verdicts: Sequence[str]) -> Iterator[str]:
        if self._weights:
            yield f"{self.goal.label} = {formula(self.cases.terms, self._weights)}"
        if error := error_words(*self.compared):
            yield error
        if "marginal" in verdicts:
            yield "marginal: may miss a limit within that"
        if "undecided" in verdicts:
            yield "undecided: the plan misses a limit that no bound rules out"
        if self.choices.adverse_axes:
            yield "each row shows its worst case"
        if "seed" in self.cases.axes:
            yield "mean over seeds"
        yield from training.remarks(self.cases)

    def _baseline_and_plan(self, shown_rows: Sequence[int]) -> Iterator[Column]:
        """Yield the baseline in a compared metric, and the plan, of each row's deciding case."""
        performances = self.cases.performances
        case_by_row = list(range(len(self.cases)))
        if self.choices.adverse_axes:
            for choice in set(shown_rows) & set(self.known):
                case_by_row[choice] = self.deciding_case(choice)

        compared = [self.figure if each.name == RUNNING else each for each in self.compared]
        if series := next(filter(performances.has_baseline, compared), None):
            performances.run_baselines(case_by_row[row] for row in shown_rows)
            baseline_by_case = performances.columns(series).value
            if any(value is not None for value in baseline_by_case.values):
                yield baseline_by_case.picked(case_by_row)

        plan_by_case = training.as_layouts(self.cases, performances.plans())
        yield plan_by_case.picked(case_by_row)
