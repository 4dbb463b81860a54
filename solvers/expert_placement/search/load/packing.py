"""Integer program for replica counts and their GPUs, minimising peak load: the method `packing`.

y[e, r] = 1 if expert e has r replicas, x[e, r, h] of them on GPU h; each carries the load w[e] / r.
CP-SAT solves it if loads times lcm(1..r) are integers, and HiGHS otherwise or with uneven shares.
Under an engine's replica rule, each expert instead picks one set of GPUs, whose shares are known.
`step_load` has one peak variable per step.
"""

import math
import time
from collections import Counter
from dataclasses import replace
from fractions import Fraction
from typing import Any

import numpy as np

from planner.models.base.arrays import FloatArray, IntArray
from planner.models.expert_placement.costs import objectives as costs
from planner.models.expert_placement.plan import Placement, contiguous
from planner.models.expert_placement.proofs.certificate import PeakCertificate
from planner.models.expert_placement.proofs.packings import is_lower_bound
from planner.models.expert_placement.proofs.peaks import load_bound, step_weights
from planner.models.expert_placement.proofs.replica_sets import max_replicas, replica_sets
from planner.models.expert_placement.proofs.step_packings import placements_below
from planner.models.expert_placement.view import View
from planner.solvers.contract import Answer, Run
from planner.solvers.engines.outcome import Outcome, Status
from planner.solvers.expert_placement.common.answers import NO_GROUP_ASSIGNMENT, method
from planner.solvers.expert_placement.common.pins import GroupAssignmentError
from planner.solvers.expert_placement.common.symmetry import relabelled
from planner.solvers.expert_placement.search.load import balance
from planner.solvers.expert_placement.search.load.replica_duals import peak_certificate

DEFAULT_SECONDS = 60.0
"""Seconds for all programs together if there is no time limit."""


@method
def solve(view: View, run: Run) -> Answer:
    """Run the local search, then solve the program for each layer that still has a gap."""
    bounds, values = _LayerBounds(view, run), np.full(view.layers, np.inf)
    counting = bounds.certificate()
    placed, heuristic = _solve_heuristically(view, counting, bounds, run)
    if isinstance(heuristic.plan, Placement):
        placed = heuristic.plan.by_gpu(view).copy()
        values = costs.layer_costs(view, view.profile, placed, heuristic.plan.shares)
        if view.price:
            values += view.price * costs.moves(view, placed).sum(axis=1)
    has_gap = values > bounds.lower * (1 + run.budget.gap)
    blocks = [[layer] for layer in np.flatnonzero(has_gap).tolist()]
    if blocks and view.fields.limits.moves is not None:
        # The budget of moves couples the layers.
        blocks = [list(range(view.layers))]
    solver_bound, outcomes = float(bounds.lower.sum()), []
    is_placed = np.full(view.layers, heuristic.plan is not None)
    ilp_run = run.part(seconds=DEFAULT_SECONDS) if run.remaining() is None else run
    for done, layers in enumerate(blocks):
        if ilp_run.stopping():
            break
        program = PackingProgram(
            view, layers, bounds.lower, is_integral=has_integer_loads(view, layers)
        )
        known_bound = bounds.lower[layers].sum()
        time_share = min(0.9, 2 / (len(blocks) - done + 1))
        outcomes.append(outcome := program.solve(ilp_run.part(time_share)))
        if outcome.status is Status.INFEASIBLE and heuristic.plan is None:
            return Answer(infeasible=True, solver=outcome.backend, notes=heuristic.notes)
        solver_bound += max((outcome.bound or 0.0) / program.scale - known_bound, 0.0)
        objective = math.inf if outcome.objective is None else outcome.objective / program.scale
        if objective < values[layers].sum() * (1 - 1e-9):
            placed[layers] = program.placement(outcome.values)
            is_placed[layers] = True
            bounds.extend(placed, layers)
    if not is_placed.all():
        return heuristic
    answer = balance.with_shares(view, relabelled(view, placed), bounds.certificate(), run)
    if not outcomes:
        return run.better(answer, counting.bound)
    return replace(
        run.better(answer, counting.bound),
        solver_bound=min(solver_bound * (1 - 1e-9), answer.objective or 0.0),
        solver=outcomes[0].backend,
        backends=outcomes[0].backends,
        stopped_by=next(
            (result.stopped_by for result in outcomes if result.stopped_by), ilp_run.stopping()
        ),
        deterministic=False,
    )


def _solve_heuristically(
    view: View, counting: PeakCertificate, bounds: "_LayerBounds", run: Run
) -> tuple[IntArray, Answer]:
    """Return the placement of the local search, and its answer, which may have no plan."""
    try:
        initial = balance.quick_placement(view, run)
        placed = balance.improve_placement(view, initial, balance.ITERATIONS, run)
    except GroupAssignmentError:
        return contiguous(view), Answer(certificate=counting, notes=(NO_GROUP_ASSIGNMENT,))
    answer = balance.finish_answer(view, placed, counting, run)
    run.report("search", answer=answer, bound=counting.bound)
    if view.sums_steps and not view.counts_moves:
        placed = bounds.branch_and_bound(placed.copy())
        answer = balance.finish_answer(view, placed, counting, run)
    bounds.extend(placed, list(range(view.layers)))
    return placed, answer


class _LayerBounds:
    """A lower bound on each layer's peak that can be verified without a solver."""

    def __init__(self, view: View, run: Run) -> None:
        self.view, self.run = view, run
        self.counting, self.lower = peak_certificate(view, run)
        self.exhausted = np.zeros(view.layers)

    def branch_and_bound(self, placed: IntArray) -> IntArray:
        """Make the tiny layers of a placement optimal for `step_load`, and return it."""
        view = self.view
        for layer, value in enumerate(costs.layer_costs(view, view.profile, placed)):
            begun = time.monotonic()
            if self.run.stopping() or (better := placements_below(view, layer, value)) is None:
                break
            if len(better):
                placed[layer] = better[0]
            optimum = costs.layer_costs(view, view.profile, placed)[layer]
            if optimum > self.lower[layer] * (1 + 1e-12):
                self.lower[layer] = self.exhausted[layer] = optimum
                self.run.reserve += time.monotonic() - begun
        return placed

    def extend(self, placed: IntArray, layers: list[int]) -> None:
        """Try to prove by exhaustive search that these layers of a placement are optimal."""
        peaks = costs.split_peaks(self.view, self.view.profile.weights, placed)
        for layer in layers:
            begun, is_open = time.monotonic(), peaks[layer] > self.lower[layer] * (1 + 1e-12)
            if (
                is_open
                and not self.run.stopping()
                and is_lower_bound(self.view, layer, float(peaks[layer]))
            ):
                self.lower[layer] = self.exhausted[layer] = peaks[layer]
                # Verification repeats the search, so it needs the same time.
                self.run.reserve += time.monotonic() - begun

    def certificate(self) -> PeakCertificate:
        exhausted = self.exhausted if self.exhausted.any() else None
        bound, multipliers = load_bound(self.view, self.lower), self.counting.multipliers
        return PeakCertificate(bound=bound, exhausted=exhausted, multipliers=multipliers)


def _integer_scale(view: View) -> int:
    """Return the factor that makes integers of the price, and of shares of integer loads."""
    scale = math.lcm(*range(1, max_replicas(view) + 1), Fraction(str(view.price)).denominator)
    return scale * view.gpus if view.planning_rule else scale


def has_integer_loads(view: View, layers: list[int]) -> bool:
    """Return whether the program of some layers has integer coefficients, as CP-SAT requires."""
    numbers = step_weights(view, view.profile.step_count)[:, layers]
    return (
        view.fields.split != "uneven"
        and bool((view.speed == 1).all() and (numbers == np.rint(numbers)).all())
        and _integer_scale(view) < 1e13 / max(float(numbers.sum()) + view.price, 1.0)
    )


class PackingProgram:
    """The integer program of some layers; its objective is their cost times `scale`.

    It is a CP-SAT model if `is_integral`, and a PuLP model otherwise. `counts[layer][gpu][expert]`
    are the variables for the number of replicas.
    """

    def __init__(
        self, view: View, layers: list[int], lower_bound: FloatArray, *, is_integral: bool
    ) -> None:
        self.view, self.variables, self.is_integral = view, 0, is_integral
        self.max_per_gpu = 1 if view.fields.limits.distinct_gpus else view.slots
        self.max_replicas = max_replicas(view)
        self.scale: float = _integer_scale(view)
        if self.is_integral:
            from planner.solvers.engines.cp_model import load_cp_model

            self.model, self._sum = load_cp_model().CpModel(), load_cp_model().LinearExpr.sum
        else:
            import pulp

            self.model, self._sum = pulp.LpProblem("packing"), pulp.lpSum
            self.scale = 1e3 / (lower_bound[layers].max() or 1.0)
        self.steps = step_weights(view, view.profile.step_count)
        self.rows = Counter[str]()
        self.counts: list[list[list[Any]]] = []
        self.objective = sum(self._add_layer(layer, float(lower_bound[layer])) for layer in layers)
        if view.counts_moves:
            self.objective += self._scaled(view.price) * self._add_move_limits(layers)
        (self.model.minimize if is_integral else self.model.setObjective)(self.objective)

    def _scaled(self, value: float) -> float:
        return round(value * self.scale) if self.is_integral else float(value * self.scale)

    def _variable(self, upper_bound: float, kind: str = "Integer") -> Any:
        self.variables += 1
        if self.is_integral:
            return self.model.new_int_var(0, int(upper_bound), "")
        return self.model.add_variable(f"v{self.variables}", 0, upper_bound, kind)

    def _add(self, family: str, constraint: Any) -> None:
        name = f"{family}_{self.rows[family]}"
        self.rows[family] += 1
        if self.is_integral:
            self.model.add(constraint).with_name(name)
        else:
            self.model.add(constraint, name)

    def _indicator(self, count: Any) -> Any:
        """Return a binary variable that is 1 whenever `count` is positive."""
        is_held = self._variable(1)
        self._add("fetched", count <= self.max_per_gpu * is_held)
        return is_held

    def _add_move_limits(self, layers: list[int]) -> Any:
        """Add the limits on moves and return their number."""
        view, limits = self.view, self.view.fields.limits
        total = self._variable(len(layers) * view.width if limits.moves is None else limits.moves)
        received = []
        for count, held in zip(self.counts, view.held[layers], strict=True):
            for row, has in zip(count, held, strict=True):
                received.append(sum(self._indicator(row[e]) for e in np.flatnonzero(~has)))
                if limits.moves_per_gpu is not None and not has.all():
                    self._add("gpu_moves", received[-1] <= limits.moves_per_gpu)
        self._add("moves", total >= sum(received))
        return total

    def _add_layer(self, layer: int, lower_bound: float) -> Any:
        """Add the constraints of a layer and return the sum of its peaks."""
        view, add, experts = self.view, self._add, range(self.view.experts)
        count = [[self._variable(self.max_per_gpu) for _ in experts] for _ in range(view.gpus)]
        self.counts.append(count)
        for gpu, expert in () if view.allowed is None else np.argwhere(~view.allowed[layer]):
            add("pin", count[gpu][expert] == 0)
        shares = [self._add_expert(e, [row[e] for row in count]) for e in experts]
        peaks = sum(self._add_peak(weights, shares) for weights in self.steps[:, layer])
        add("lower_bound", peaks >= self._scaled(lower_bound * (1 - 1e-12)))
        for row in count:
            add("slots", sum(row) == view.slots)
        for node in range(view.nodes if view.groups else 0):
            has_group = [self._variable(1) for _ in range(view.groups)]
            add("groups", sum(has_group) == view.groups // view.nodes)
            for gpu in np.flatnonzero(view.node == node).tolist():
                for expert, copies in enumerate(count[gpu]):
                    group = expert * view.groups // view.experts
                    add("groups", copies <= self.max_per_gpu * has_group[group])
        return peaks

    def _add_peak(self, weights: FloatArray, shares: list[list[Any]]) -> Any:
        """Return a variable that is at least every GPU's load; `shares` [E][G] are scaled."""
        peak = self._variable(self._scaled(weights.sum() / self.view.speed.min()) + 1, "Continuous")
        tokens = (weights.astype(np.int64) if self.is_integral else weights).tolist()
        for gpu, speed in enumerate(self.view.speed.tolist()):
            terms = zip(tokens, shares, strict=True)
            load = self._sum([weight * share[gpu] for weight, share in terms])
            self._add("peak", load <= (peak if self.is_integral else speed * peak))
        return peak

    def _add_expert(self, expert: int, count: list[Any]) -> list[Any]:
        """Add an expert with `count` replicas on each GPU; return its scaled share on each."""
        add, numbers = self._add, range(1, self.max_replicas + 1)
        if self.view.fields.split == "uneven":
            shares = [self._variable(1, "Continuous") for _ in count]
            add("shares", sum(shares) == 1)
            for share, copies in zip(shares, count, strict=True):
                add("shares", share <= copies)
            return [self.scale * share for share in shares]
        if self.view.planning_rule:
            return self._add_replica_sets(expert, count)
        y = {r: self._variable(1) for r in numbers}
        x = [{r: self._variable(min(r, self.max_per_gpu)) for r in numbers} for _ in count]
        add("replica_count", sum(y.values()) == 1)
        for r in numbers:
            add("replicas", sum(gpu_x[r] for gpu_x in x) == r * y[r])
        for gpu_x, copies in zip(x, count, strict=True):
            add("copies", sum(gpu_x.values()) == copies)
        return [sum(self._scaled(1 / r) * gpu_x[r] for r in numbers) for gpu_x in x]

    def _add_replica_sets(self, expert: int, count: list[Any]) -> list[Any]:
        """Add an expert under a replica rule, with a binary variable for each replica set."""
        replicas, shares = replica_sets(self.view, expert)
        is_chosen = [self._variable(1) for _ in replicas]
        self._add("replica_set", sum(is_chosen) == 1)
        on_gpu = []
        for gpu, held in enumerate(count):
            options = np.flatnonzero(replicas[:, gpu])
            copies = sum(int(replicas[option, gpu]) * is_chosen[option] for option in options)
            self._add("copies", copies == held)
            on_gpu.append(
                sum(self._scaled(shares[option, gpu]) * is_chosen[option] for option in options)
            )
        return on_gpu

    def separate_costs(self) -> set[str]:
        """Return the names of the rows that only price a placement, and add what they imply."""
        for count in self.counts:
            for copies in zip(*count, strict=True):
                self._add("served", sum(copies) >= 1)
        families = ("peak", "replica_count", "replicas", "replica_set", "copies")
        return {f"{family}_{row}" for family in families for row in range(self.rows[family])}

    def solve(self, run: Run) -> Outcome:
        """Return what CP-SAT or HiGHS finds."""
        if self.is_integral:
            from planner.solvers.engines.cpsat import solve_cpsat

            return solve_cpsat(self.model, run=run)
        from planner.solvers.engines.pulp_engine import solve_pulp

        return solve_pulp(self.model, run=run)

    def placement(self, values: FloatArray | None) -> IntArray:
        """Return the solution as [layers, G, c]."""
        assert values is not None

        def slots(row: list[Any]) -> IntArray:
            copies = [round(values[var.index] if self.is_integral else var.value()) for var in row]
            return np.arange(len(row)).repeat(copies)

        return np.array([[slots(row) for row in count] for count in self.counts])
