"""Finds a plan for a `model`, and a bound.

Settings are taken in the order of their period bounds. Each gets a few arrangements of GPUs with
balanced layers; the best of these are improved by moves and timed exactly. Last, where the settings
that the bound leaves open have few plans, all of these are tried.
"""

import contextlib
import math
from collections.abc import Iterator

import numpy as np

from planner.models.heterogeneous_training.certificate import (
    ExhaustionCertificate,
    PeriodCertificate,
)
from planner.models.heterogeneous_training.evaluate import evaluate
from planner.models.heterogeneous_training.instance import HeterogeneousTraining
from planner.models.heterogeneous_training.layouts.exhaustion import PRICING_STEPS, fastest
from planner.models.heterogeneous_training.layouts.families import Settings
from planner.models.heterogeneous_training.layouts.line import Line, Lines
from planner.models.heterogeneous_training.layouts.ranges import Degrees
from planner.models.heterogeneous_training.layouts.table import FINE, Table, table_of
from planner.models.heterogeneous_training.placements import SCOPE, in_turn
from planner.models.heterogeneous_training.plan import PipelinePlan
from planner.models.heterogeneous_training.recheck import (
    MAX_STEPS,
    STEPS_PER_SECOND,
    Effort,
    SpentError,
)
from planner.solvers.contract import Answer, Run, StopReason
from planner.solvers.heterogeneous_training.layouts.arrangement import Arrangement, Arranger, Mix
from planner.solvers.heterogeneous_training.layouts.division import (
    Sketch,
    balanced,
    improved,
    neighbours,
    scores,
)
from planner.solvers.heterogeneous_training.proof import StoppedError

_TIE = 2e-10
_FIRST_FAMILIES, _LOWEST_SETTINGS = 400, 8
_FIRST_SETTINGS, _MOST_SETTINGS = 1_200, 3_000
"""For one cluster; each setting takes longer with more of them."""
_COARSE, _FINE = 0.015, 0.002
"""Precision of the bounds by which settings are ranked, and of the bound that is claimed."""
_SEARCH_SHARE = 0.6
"""Of a time limit; the check needs the rest."""
_EXHAUSTION_STEPS = 2 * STEPS_PER_SECOND
_FREE_GAIN = 0.005
"""A plan outside the scope of the exhaustion must gain this share, as it gets a weaker bound."""


class LayoutSearch:
    """The best plan so far, and the settings that may have a better one.

    Effort is counted in steps of about a microsecond, so that answers do not depend on the machine.
    """

    table: Table
    is_collecting = False
    """Whether `time` stays as it is, so that all plans below it are kept."""

    def __init__(self, instance: HeterogeneousTraining, run: Run) -> None:
        self.instance, self.view, self.run = instance, instance.view, run
        self.lines = Lines(self.view)
        self.time = math.inf
        self.plan: PipelinePlan | None = None
        self.is_in_turn = True
        self.certificate: PeriodCertificate | ExhaustionCertificate | None = None
        self.stopped_by: StopReason | None = None
        self.deadline = math.inf
        self.settings = Settings.joined([])
        self.unlisted = 0.0
        self.timed: dict[Degrees, tuple[float, Sketch]] = {}
        """The best plan found for each setting that was timed."""
        self._sketched: set[Degrees] = set()
        self._sketches: list[Sketch] = []
        self._steps = 0

    @property
    def steps(self) -> int:
        """The effort so far."""
        return self._steps + PRICING_STEPS * self.lines.priced

    @property
    def target(self) -> float:
        """The time below which plans are still looked for."""
        gap = self.run.budget.gap
        return self.time / (1 + (0.999 * gap if gap > 1e-6 else _TIE))

    @property
    def is_closed(self) -> bool:
        """Whether the bound reaches the target."""
        return self.certificate is not None and (self.certificate.value or math.inf) >= self.target

    def tick(self) -> None:
        """Raise `StoppedError` when the run is over, or the phase is and there is a plan."""
        if (why := self.run.stopping()) or (self.plan and self.run.elapsed() > self.deadline):
            self.stopped_by = why or "time"
            raise StoppedError

    def spend(self, steps: int) -> None:
        """Count effort."""
        self._steps += steps
        self.tick()

    def answer(self) -> Answer:
        """Return what is known."""
        return Answer(
            plan=self.plan,
            objective=self.time if self.plan else None,
            certificate=self.certificate,
            infeasible=self.certificate is not None and self.certificate.value is None,
            stopped_by=self.stopped_by,
        )

    def offer(self, time: float, plan: PipelinePlan, is_in_turn: bool) -> None:
        """Keep a plan if it is the best so far."""
        handicap = (1 + _FREE_GAIN) ** (is_in_turn - self.is_in_turn) if self.plan else 1
        if time < self.time * handicap * (1 - _TIE / 2):
            self.time, self.plan, self.is_in_turn = time, plan, is_in_turn
            bound = self.certificate.value if self.certificate else None
            self.run.report("search", answer=self.answer(), bound=bound)

    def start(self) -> None:
        """List the families, which gives the first bound."""
        self.table = table_of(self.view, self.tick)
        floors = self.table.floors[self.table.below(math.inf)]
        self.certificate = PeriodCertificate(value=float(floors[0]) if len(floors) else None)

    def first_plan(self) -> None:
        """Look for a plan among more and more of the settings with the least work."""
        families = self.table.below(math.inf)
        start, size = 0, _FIRST_FAMILIES
        while self.plan is None and start < len(families):
            settings = self.table.settings(families[start : start + size])
            for some in _growing(settings, _FIRST_SETTINGS // max(len(self.view.alive), 1)):
                self.explore(self.table.open_at(some, math.inf, self.tick, 4 * _COARSE), 60_000)
                if self.plan:
                    break
            start, size = start + size, 3 * size

    def rank(self, more: int = 1) -> None:
        """List the settings that may have a better plan.

        Of very many, those with the lowest bounds are listed; all others are above `unlisted`.
        """
        table, most = self.table, more * _MOST_SETTINGS // max(len(self.view.alive), 1)
        ceiling = self.time * (1 + _FREE_GAIN)
        listed = Settings.joined([])
        for some in _growing(table.settings(table.below(ceiling)), 2 * most):
            listed = Settings.joined([listed, table.open_at(some, ceiling, self.tick, _COARSE)])
            if len(listed.bound) > most and self.plan:
                ceiling = min(ceiling, np.partition(listed.bound, most)[most] * (1 + _COARSE))
        self.settings, self.unlisted = listed.take(listed.bound < ceiling), float(ceiling)

    def explore(self, settings: Settings, effort: float, margin: float = 0.0) -> None:
        """Sketch the most promising settings with half the effort, and time the best sketches."""
        own = self.table.families.take(settings.family)
        batches = -(-self.view.training.global_batch // (own.data * own.micro_batch))
        # Bounds on interleaved schedules miss about half of their bubble.
        bubble = (settings.interleave > 1) * (settings.stages - 1) / (batches * settings.interleave)
        settings = settings.take(np.argsort(settings.bound * (1 + bubble / 2), kind="stable"))
        begin = self.steps
        for bound, degrees in zip(settings.bound, self.table.degrees(settings), strict=True):
            if self.steps > begin + effort / 2 and (self._sketches or self.plan):
                break
            if bound < self.target * (1 + margin) and degrees not in self._sketched:
                self._sketched.add(degrees)
                sketch = min(self.sketches(degrees, bound), key=lambda x: x.score, default=None)
                if sketch and sketch.fits:
                    self._sketches.append(sketch)
        self._sketches.sort(key=lambda sketch: -sketch.score)
        while self._sketches and not (self.plan and self.steps > begin + effort):
            if self._sketches[-1].score > self.time * (1.02 + margin):
                break
            self.finish(self._sketches.pop(), margin)

    def arranger(self, degrees: Degrees) -> Arranger:
        """Return what makes the arrangements of a setting."""
        return Arranger(self.lines, degrees, self.table.least.clusters)

    def sketches(self, degrees: Degrees, seconds: float) -> Iterator[Sketch]:
        """Yield plans of a setting that may take about so many seconds."""
        arranger = self.arranger(degrees)
        for arrangement in arranger.first_guesses(seconds):
            if sketch := self.sketch(arranger, arrangement):
                yield sketch

    def sketch(self, arranger: Arranger, arrangement: Arrangement) -> Sketch | None:
        """Return a plan on an arrangement, with the deeper warm-up that suits it best."""
        self.spend(30 + 5 * len(arrangement))
        degrees, places = arranger.degrees, arranger.places(arrangement)
        if places is None or not all(place.parts for place in places):
            return None
        most_extra = self.view.search.extra_warmup if degrees.interleave == 1 else 0
        found = []
        for extra in range(most_extra + 1):
            line = self.lines.line(degrees, places, [extra] * (len(places) - 1) + [0])
            self.spend(500 + 25 * len(places))
            if line and (sketch := self.divided(line)):
                if most_extra and sketch.fits:  # The score does not know what a slow link stalls.
                    self.spend(line.steps(1))
                    time = line.times(line.price(sketch.layers[None]), self.tick)[0]
                    sketch = sketch._replace(score=float(time))
                found.append(sketch)
        return min(found, key=lambda sketch: sketch.score, default=None)

    def divided(self, line: Line) -> Sketch | None:
        """Return a line with a division of the layers."""
        sketch = balanced(line)
        has_equal_layers = not self.view.prices.kinds.any()
        if sketch is None or has_equal_layers or (sketch.fits and sketch.score > 1.1 * self.time):
            return sketch
        return improved(sketch, self.spend)

    def finish(self, sketch: Sketch, margin: float = 0.0) -> None:
        """Move layers by their score and then by their exact time, and offer the plan."""
        line, time = sketch.line, math.inf
        sketch = improved(sketch, self.spend)
        while True:
            # The first round times the sketch alone: its neighbours are seldom much better.
            others = neighbours(line, sketch.layers) if time < math.inf else sketch.layers[None]
            priced = line.price(others)
            estimates = scores(line, priced)
            hopeful = np.flatnonzero(estimates < min(time, self.time * (1 + margin), 1e9))
            self.spend(400 + others.size)
            if not len(hopeful):
                break
            self.spend(line.steps(len(hopeful)))
            times = line.times(priced.take(hopeful), self.tick)
            if times.min() >= time * (1 - _TIE):
                break
            time = float(times.min())
            sketch = Sketch(
                estimates[hopeful[times.argmin()]], line, others[hopeful[times.argmin()]]
            )
            self.keep(time, sketch)
            if time > 1.03 * self.time * (1 + margin):
                break

    def keep(self, time: float, sketch: Sketch) -> None:
        """Note a plan that fits, with its exact time."""
        line = sketch.line
        if time < self.timed.get(line.degrees, (math.inf,))[0]:
            self.timed[line.degrees] = time, sketch
        if time < self.time * (1 + _FREE_GAIN) and not self.is_collecting:
            self.offer(time, line.plan(sketch.layers), in_turn(self.view, line.places))

    def rearrange(self, effort: float) -> None:
        """Change the GPUs of the best plans at random; the better half goes on in each round."""
        rng = self.run.rng("arrangements")
        by_family: dict[Degrees, tuple[float, Sketch]] = {}
        for time, sketch in sorted(self.timed.values(), key=lambda each: each[0]):
            by_family.setdefault(sketch.line.degrees._replace(stages=0), (time, sketch))
        racing = list(by_family.values())[:8]
        rounds = len(racing).bit_length()
        for _ in range(rounds):
            ahead = [self._climb(x, effort / rounds / len(racing), rng) for _, x in racing]
            racing = sorted(map(min_by_time, racing, ahead), key=lambda each: each[0])
            racing = racing[: max(len(racing) // 2, 1)]

    def _climb(
        self, sketch: Sketch, effort: float, rng: np.random.Generator
    ) -> tuple[float, Sketch]:
        """Return the best plan that random moves from a sketch lead to, with its time."""
        degrees, most = sketch.line.degrees, self.steps + effort
        arranger = self.arranger(degrees)
        current = tuple(
            Mix(tensor, tuple((at, replicas) for at, _, replicas in parts))
            for tensor, parts in sketch.line.places
        )
        best = self.sketch(arranger, current) or sketch
        seen, repeats = {current}, 0
        while self.steps < most and repeats < 100:
            other = arranger.changed(current, rng)
            if rng.random() < 0.3 and other:
                other = arranger.changed(other, rng)
            self.spend(60)
            repeats += 1
            count = len(other)
            if (
                other in seen
                or count not in self.view.pipelines
                or (count > 1) != (degrees.stages > 1)
            ):
                continue
            seen.add(other)
            if self.view.indivisible(degrees.data, degrees.micro_batch, degrees.interleave, count):
                continue
            if found := self.sketch(arranger, other):
                repeats = 0
                if found.score <= best.score:
                    current, best = other, found
        self.finish(best, margin=0.1)
        return self.timed.get(best.line.degrees, (math.inf, sketch))

    def refine(self, most: int) -> None:
        """Raise the lowest bounds of the listed settings by telling all positions apart."""
        settings = self.settings.take(np.argsort(self.settings.bound, kind="stable"))
        ceiling = min(self.unlisted, self.time * (1 + _FREE_GAIN))
        refined = self.table.open_at(settings.take(slice(most)), ceiling, self.tick, _COARSE, FINE)
        self.settings = Settings.joined([refined, settings.take(slice(most, None))])

    def bound(self) -> None:
        """Claim the highest time that the period bound refutes for all settings."""
        table, value = self.table, min(self.unlisted, self.target)
        for some in _growing(self.settings, _LOWEST_SETTINGS):
            refined = table.open_at(some, value, self.tick, _FINE, FINE)
            value = float(refined.bound.min(initial=value))
        known = (self.certificate.value or math.inf) if self.certificate else 0.0
        # The check must refute this very time, which those of single settings do not imply.
        retreat = _FINE
        while known < value and len((left := table.left_open(value, self.tick)).bound):
            value = value / (1 + retreat) if value < math.inf else float(left.bound.min())
            retreat *= 4
        if known < value:
            self.certificate = PeriodCertificate(value=value if value < math.inf else None)
            self.run.report("bound", answer=self.answer(), bound=self.certificate.value)

    def exhaust(self, steps: float) -> None:
        """Try all plans of the open settings, the lowest bound first, as far as the effort goes."""
        table, effort, done = self.table, Effort(steps, self.tick), set[Degrees]()

        def reached(settings: Settings) -> float:
            """Return the bound of the first setting that has too many plans."""
            settings = settings.take(np.argsort(settings.bound, kind="stable"))
            for bound, degrees in zip(settings.bound, table.degrees(settings), strict=True):
                ceiling = self.target if self.is_in_turn else self.time * (1 + _FREE_GAIN)
                if bound < ceiling and degrees not in done:
                    effort.most = min(steps, effort.steps + steps / 3)
                    try:
                        found = fastest(self.lines, degrees, ceiling, effort)
                    except SpentError:
                        return float(bound)
                    done.add(degrees)
                    if found:
                        self.keep(found.time, Sketch(*found))
            return math.inf

        value = min(reached(self.settings), self.unlisted, self.target)
        known = (self.certificate.value or math.inf) if self.certificate else 0.0
        if not self.is_in_turn or value <= known * (1 if value == self.target else 1.02):
            return
        # The check leaves open what the period bound does not refute at this very time.
        if reached(table.left_open(value, self.tick)) >= value:
            value = min(value, self.target)
            claim = value if value < math.inf else None
            self.certificate = ExhaustionCertificate(value=claim, steps=effort.steps)


def _growing(settings: Settings, size: int) -> Iterator[Settings]:
    """Yield the settings in batches that double, the lowest bounds first."""
    order = np.argsort(settings.bound, kind="stable")
    while len(order):
        yield settings.take(order[:size])
        order, size = order[size:], 2 * size


def min_by_time(one: tuple[float, Sketch], other: tuple[float, Sketch]) -> tuple[float, Sketch]:
    """Return the faster of two timed plans."""
    return one if one[0] <= other[0] else other


def solve(instance: HeterogeneousTraining, run: Run) -> Answer:
    """Return the best plan found and its bound; a time limit is used to improve both."""
    return searched(LayoutSearch(instance, run)).answer()


def searched(search: LayoutSearch) -> LayoutSearch:
    """Run all phases of a search, in further rounds of more effort while a time limit allows."""
    run, clusters = search.run, max(len(search.view.alive), 1)
    if isinstance(run.previous, PipelinePlan):
        old = evaluate(search.instance, run.previous)
        if not old.violations and old.objective.value is not None:
            search.offer(old.objective.value, run.previous, old.scope == SCOPE)
    left = run.remaining()
    if left is not None:
        search.deadline = run.elapsed() + _SEARCH_SHARE * left
    effort = STEPS_PER_SECOND * min(0.6 * clusters**1.5, 4)
    with contextlib.suppress(StoppedError):
        search.start()
        search.first_plan()
        for more in (1,) if left is None else (1, 4, 16):
            search.rank(more)
            search.refine(more * _MOST_SETTINGS // 6 // clusters)
            search.bound()
            search.explore(search.settings, more * effort / min(clusters, 2))
            if clusters > 1 and not search.is_closed:
                search.rearrange(more * effort / 2)
            if not search.is_closed:
                search.exhaust(min(more * min(effort, _EXHAUSTION_STEPS), MAX_STEPS / 2))
            if search.is_closed:
                break
    return search


def alternatives(
    instance: HeterogeneousTraining, ceiling: float, run: Run | None = None
) -> dict[Degrees, tuple[float, PipelinePlan]]:
    """Return the best plan found for the most promising settings that have one below a ceiling."""
    search = LayoutSearch(instance, run or Run())
    search.start()
    search.first_plan()
    search.time = ceiling
    search.is_collecting = True
    search.rank()
    search.explore(search.settings, STEPS_PER_SECOND * min(len(search.view.alive), 4) / 2)
    ranked = sorted(search.timed.items(), key=lambda each: each[1][0])
    return {
        degrees: (time, sketch.line.plan(sketch.layers))
        for degrees, (time, sketch) in ranked
        if time < ceiling
    }
