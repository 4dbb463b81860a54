"""With lanes and with a qubit budget, bounds and plans agree with an independent enumeration."""

import functools
import itertools

import numpy as np
import pytest
from repeats import repeated

from planner.models.entanglement_scheduling import check_certificate
from planner.models.entanglement_scheduling.proofs import enumeration
from planner.models.entanglement_scheduling.proofs.automaton import build_automaton
from planner.models.entanglement_scheduling.proofs.conflict_sets import ConflictSetOracle
from planner.models.entanglement_scheduling.proofs.knapsack import knapsack_bound
from planner.models.entanglement_scheduling.proofs.node_use import node_use_bound
from planner.models.entanglement_scheduling.proofs.sequences import (
    WindowModel,
    supports_sequence_bound,
)
from planner.models.entanglement_scheduling.proofs.utilisation import dual_bound, overload
from planner.solvers.entanglement_scheduling.common.root_bounds import (
    any_protocol_bound,
    root_bound,
)
from planner.solvers.entanglement_scheduling.search.timetable import allocation

from .brute_force import admissible, draw, optimum
from .small_instances import judged, run_for

SEEDS = range(80)
QUICK = (0, 1, 2, 3, 4, 5, 8)
"""Seeds that run by default; the first test checks what they cover."""
instance_of = functools.cache(draw)


@pytest.mark.exhaustive
def test_the_instances_have_lanes_confidences_and_rejections():
    for parity in (0, 1):
        some = [instance_of(seed) for seed in QUICK if seed % 2 == parity]
        assert any(shape.lanes > 1 for each in some for own in each.view.shapes for shape in own)
        assert any(want.request.confidence for each in some for want in each.view.demands)
        assert any(max(map(len, admissible(each))) < len(each.view.demands) for each in some)


def bounds_at_random_prices(view, rng):
    yield from (knapsack_bound(view, pool) for pool in range(6))
    for scale in (0.3, 3.0):
        price = scale * rng.random(6) * (rng.random(6) < 0.6)
        assert overload(view, price) is None
        yield dual_bound(view, price)
        yield node_use_bound(view, price[::2])
        windows = WindowModel(view) if supports_sequence_bound(view) else None
        automaton = windows and build_automaton(windows.shapes, windows.collide, [2], 10_000)
        if automaton is not None:
            yield windows.bound([automaton], {}, scale * rng.random((1, windows.count.sum())))


@repeated("seed", SEEDS, quick=3, in_ci=QUICK)
def test_no_certificate_excludes_a_schedule(seed):
    instance = instance_of(seed)
    view, best = instance.view, optimum(instance)
    assert enumeration.enumerate_all(instance).value == best
    crowds = ConflictSetOracle(view)
    assert not any(crowds.conflict(members) for members in admissible(instance) if members)
    if best is not None:
        proof = root_bound(view, run_for())
        assert not proof.infeasible
        assert min(proof.bound, *bounds_at_random_prices(view, np.random.default_rng(seed))) >= best


@repeated("seed", SEEDS[:60], quick=1, in_ci=2)
def test_the_node_utilisation_bound_is_valid_for_any_choice_of_periods(seed):
    bound = any_protocol_bound(instance_of(seed).view, run_for()).bound
    choices = list(itertools.product([1, 2, 3, 6], repeat=4))
    for place in np.random.default_rng(seed).choice(len(choices), 6):
        best = optimum(draw(seed, list(choices[place])))
        assert best is None or best <= bound


@repeated("seed", SEEDS, quick=[0, 2, 4], in_ci=QUICK)
def test_the_windows_method_proves_the_brute_force_optimum(seed):
    instance = instance_of(seed)
    best, answer = optimum(instance), allocation.windows(instance, run_for(None))
    assert answer.infeasible == (best is None)
    if best is not None:
        assert judged(instance, answer).objective.value == best
        checked = check_certificate(instance, answer.certificate)
        assert checked.violations == ()
        assert checked.bounds[instance.objective] == pytest.approx(best)
    if (even := instance.view.network.evenly_allocated) is not None:
        evenly = optimum(instance, tuple(even.communication_qubits.tolist()))
        assert answer.baselines.get("even_allocation") == evenly
