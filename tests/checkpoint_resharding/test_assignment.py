"""The assignment is optimal, and its prices prove it."""

import itertools

import numpy as np
import pytest
from random_instances.checkpoint_resharding import draw
from reference_optima.checkpoint_resharding import optimum
from repeats import repeated

import planner as pl
from planner.models.checkpoint_resharding.certificate import check_certificate
from planner.models.checkpoint_resharding.evaluate import evaluate
from planner.models.checkpoint_resharding.instance import CheckpointResharding
from planner.solvers.checkpoint_resharding.assignment import opening, solve
from planner.solvers.contract import Budget, Run


def moved(instance: CheckpointResharding) -> float:
    """Solve, check plan and proof, and return the parameters moved."""
    answer = solve(instance, Run())
    evaluation = evaluate(instance, answer.plan)
    checked = check_certificate(instance, answer.certificate)
    assert evaluation.violations == ()
    assert checked.violations == ()
    assert evaluation.objective.value == answer.objective
    assert checked.bounds["moved_bytes"] == pytest.approx(answer.objective, rel=1e-12)
    return evaluation.objective.value / instance.state.bytes_per_parameter


def least_by_sets(instance: CheckpointResharding) -> int:
    """Return the fewest parameters moved by any placement, from sets of single parameters."""
    view = instance.view

    def numbers(ranges, owner):
        rows = np.flatnonzero(ranges.owner == owner)
        return {n for row in rows for n in range(ranges.start[row], ranges.stop[row])}

    wanted = [numbers(view.wanted, slot) for slot in range(view.shard_count)]
    held = [numbers(view.held, device) for device in view.new_devices.tolist()]
    return min(
        sum(len(want - held[place]) for want, place in zip(wanted, order, strict=True))
        for order in itertools.permutations(range(len(held)), view.shard_count)
    )


def least_on_a_chain(parameters: int, old: int, new: int) -> int:
    """Return the fewest parameters moved between flat layouts on devices numbered alike.

    Along the parameters either the device or the shard changes at every cut. A table over whether
    the device and the shard at hand are taken finds the best matching.
    """
    first, second = -(-parameters // old), -(-parameters // new)
    cuts = {min(k * first, parameters) for k in range(old + 1)}
    cuts |= {min(k * second, parameters) for k in range(new + 1)}
    best = {(False, False): 0}
    at = (0, 0)
    for start, stop in itertools.pairwise(sorted(cuts)):
        here = (start // first, start // second)
        moved_on: dict[tuple[bool, bool], int] = {}
        for taken, kept in best.items():
            held = tuple(t and x == y for t, x, y in zip(taken, at, here, strict=True))
            moved_on[held] = max(kept, moved_on.get(held, 0))
        if here[0] < new and (False, False) in moved_on:
            both = moved_on[False, False] + stop - start
            moved_on[True, True] = max(both, moved_on.get((True, True), 0))
        best, at = moved_on, here
    return parameters - max(best.values())


@repeated(
    "seed",
    range(150),
    quick=[1, 2, 4],
    in_ci=40,
)
def test_random_instances_against_sets(seed: int) -> None:
    """Plan, bound and enumeration agree with a count of single parameters."""
    instance = pl.load(draw(np.random.default_rng(seed)))
    assert isinstance(instance, CheckpointResharding)
    if instance.view.shard_count > len(instance.view.new_devices):
        assert solve(instance, Run()).infeasible
        assert optimum(instance) is None
        return
    least = least_by_sets(instance)
    assert moved(instance) == least
    assert optimum(instance) == least * instance.state.bytes_per_parameter


@pytest.mark.parametrize(
    ("old", "new"),
    [(2, 4), (2, 3), (3, 2), (7, 7), (5, 12), (12, 5), (64, 63), (63, 64), (500, 499), (300, 1000)],
)
def test_flat_layouts_against_a_chain(build, old: int, new: int) -> None:
    """Equal pieces are matched as well as a table along the chain of overlaps can."""
    instance = build(old, new, (old, new), parameters=997_013)
    assert moved(instance) == least_on_a_chain(997_013, old, new)


def test_two_to_four_moves_half(build) -> None:
    """Each old device keeps half of what it has: 6 of 12 bytes per parameter move."""
    instance = build(2, 4, (2, 4), parameters=1_000)
    assert solve(instance, Run()).objective == 6 * 1_000


@pytest.mark.parametrize("shards", [1, 2, 5, 64])
def test_same_layout_moves_nothing(build, shards: int) -> None:
    """N to N on the same devices moves nothing, in whatever order they are listed."""
    assert moved(build(shards, shards, (shards, shards), parameters=10_000)) == 0
    names = [f"gpu{k}" for k in range(shards)]
    assert moved(build(shards, shards, (names, names[::-1]), parameters=10_000)) == 0


def test_fresh_devices_get_everything(build) -> None:
    """Devices that hold nothing receive all copies."""
    new = {"kind": "flat", "shards": 2, "replicas": 2}
    assert moved(build(2, new, (["a", "b"], ["c", "d", "e", "f"]))) == 24


@pytest.mark.exhaustive
@pytest.mark.parametrize("pieces", [2, 40])
def test_random_ranges_of_many_shards_are_proved(build, pieces: int) -> None:
    """Prices meet the plan where shards overlap with few devices, and where with nearly all."""
    rng = np.random.default_rng(pieces)

    def scattered(shards: int) -> list[tuple[int, int, int]]:
        cuts = np.unique([0, 10**13, *rng.integers(0, 10**13, shards * pieces).tolist()]).tolist()
        owner = [*range(shards), *rng.integers(0, shards, len(cuts) - 1 - shards).tolist()]
        return [(k, *ends) for k, ends in zip(owner, itertools.pairwise(cuts), strict=True)]

    instance = build(scattered(60), scattered(70), (60, 80), parameters=10**13)
    assert 0 < moved(instance) < 10**13


@pytest.mark.parametrize(("per_node", "crossing"), [(2, 0), (1, 12)])
def test_holders_on_the_same_node_send_first(build, per_node: int, crossing: int) -> None:
    """Of two copies on two nodes, the one on the receiver's node is sent."""
    names = ["a0", "a1", "b0", "b1"]
    old = [(0, 0, 12), (2, 0, 12)]
    new = {"kind": "flat", "shards": 1, "replicas": 3}
    instance = build(old, new, (names, ["a0", "b0", "b1"]), nodes={"per_node": per_node})
    evaluation = evaluate(instance, solve(instance, Run()).plan)
    assert evaluation.objective.value == 12 * 12
    assert evaluation.metrics["between_nodes"] == crossing * 12


def test_sending_is_dealt_round_the_copies(build) -> None:
    """Two holders of everything share the sending to devices that hold nothing."""
    old = {"kind": "flat", "shards": 1, "replicas": 2}
    instance = build(old, 4, (["a", "b"], ["c", "d", "e", "f"]))
    evaluation = evaluate(instance, solve(instance, Run()).plan)
    assert evaluation.metrics["most_sent"] == 6 * 12


def test_copies_share_the_sending_of_single_pieces(build) -> None:
    """Two copies of one shard, of which only halves are wanted, send one half each."""
    old = {"kind": "flat", "shards": 1, "replicas": 2}
    instance = build(old, 2, (["a", "b"], ["c", "d"]))
    evaluation = evaluate(instance, solve(instance, Run()).plan)
    assert evaluation.metrics["most_sent"] == 6 * 12


def test_small_placements_need_no_worker(build, monkeypatch):
    """With a time limit they are solved in this process; larger ones have a plan before it ends."""
    instance = build(2, 5, ([0, 1], [0, 1, 2, 3, 4]), parameters=30)
    run = Run(Budget(time_limit=60.0))
    answer = opening(instance, run)
    assert answer is not None
    assert answer.objective == solve(instance, Run()).objective
    monkeypatch.setattr("planner.solvers.checkpoint_resharding.assignment.MAX_QUICK_EFFORT", 0)
    late = Run(Budget(time_limit=60.0))
    assert opening(instance, late) is None
    assert late.has_plan
