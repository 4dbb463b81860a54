"""Ranges of layouts and strided transfers, against slices of real arrays."""

import itertools
from typing import Any

import numpy as np
import pytest
from random_instances.checkpoint_resharding import TENSORS

import planner as pl
from planner.models.checkpoint_resharding.evaluate import evaluate
from planner.models.checkpoint_resharding.fields import ParallelLayout, State
from planner.models.checkpoint_resharding.plan import StridedPlan
from planner.models.checkpoint_resharding.ranges import Ranges, equal_pieces, uncovered
from planner.models.checkpoint_resharding.shards import count_shards, layout_ranges
from planner.solvers.checkpoint_resharding.assignment import solve
from planner.solvers.contract import Run

PAD = -1
COLUMNS = ("device", "sender", "receiver", "start", "length", "repeats", "stride")


def listed(ranges: Ranges, owner: int) -> list[int]:
    """Return every parameter of an owner."""
    rows = np.flatnonzero(ranges.owner == owner)
    return sorted(n for row in rows for n in range(ranges.start[row], ranges.stop[row]))


def share(numbers: np.ndarray, tensor: Any, layout: ParallelLayout, rank: int) -> np.ndarray:
    """Return what a tensor-parallel rank has of a tensor, by slicing an array of numbers."""
    ways = layout.tensor
    if tensor.split == "replicated":
        return numbers
    if tensor.split == "vocabulary":
        multiple = layout.vocabulary_multiple * ways
        rows = -(-len(numbers) // multiple) * multiple
        padded = np.full((rows, *numbers.shape[1:]), PAD)
        padded[: len(numbers)] = numbers
        return np.split(padded, ways)[rank]
    axis = 1 if tensor.split == "row" and numbers.ndim == 2 else 0
    blocks = np.split(numbers, tensor.parts, axis=axis)
    return np.concatenate([np.split(block, ways, axis=axis)[rank] for block in blocks], axis=axis)


def expected(state: State, layout: ParallelLayout) -> list[list[int]]:
    """Return the parameters of every rank, by building the buffers of all ranks."""
    copies = [(t, None) for t in state.tensors if t.place == "first"]
    for layer in range(state.layers):
        copies += [(t, layer) for t in state.tensors if t.place == "layer"]
    copies += [(t, None) for t in state.tensors if t.place == "last"]
    stage_of = {
        int(layer): stage
        for stage, layers in enumerate(np.array_split(np.arange(state.layers), layout.pipeline))
        for layer in layers
    }
    buffers: dict[tuple[int, int], list[int]] = {
        key: [] for key in itertools.product(range(layout.pipeline), range(layout.tensor))
    }
    at = 0
    for tensor, layer in copies:
        numbers = np.arange(at, at + tensor.size).reshape(tensor.shape)
        at += tensor.size
        last = layout.pipeline - 1 if tensor.place == "last" else 0
        stage = last if layer is None else stage_of[layer]
        for rank in range(layout.tensor):
            buffers[stage, rank] += share(numbers, tensor, layout, rank).ravel().tolist()
    found = []
    for stage, data, rank in itertools.product(
        range(layout.pipeline), range(layout.data), range(layout.tensor)
    ):
        buffer = buffers[stage, rank]
        chunk = -(-len(buffer) // layout.data)
        piece = buffer[data * chunk : (data + 1) * chunk] if layout.zero else buffer
        found.append(sorted(number for number in piece if number != PAD))
    return found


@pytest.mark.parametrize("zero", [False, True])
@pytest.mark.parametrize("shape", list(itertools.product([1, 2, 4], [1, 2, 3], [1, 2, 3])))
@pytest.mark.parametrize("multiple", [1, 3])
def test_parallel_ranks_hold_slices(shape: tuple[int, int, int], multiple: int, zero: bool) -> None:
    """Every rank holds what slicing, padding and flattening real arrays gives it."""
    tensor, pipeline, data = shape
    state = State.model_validate({"layers": 3, "tensors": TENSORS})
    layout = ParallelLayout(
        kind="parallel",
        tensor=tensor,
        pipeline=pipeline,
        data=data,
        zero=zero,
        vocabulary_multiple=multiple,
    )
    ranges = layout_ranges(state, layout, round(state.count())).unrolled()
    assert [listed(ranges, k) for k in range(count_shards(layout))] == expected(state, layout)


def test_more_stages_than_layers_leaves_stages_empty() -> None:
    """A stage without a layer holds nothing, and nothing is lost."""
    state = State.model_validate({"layers": 1, "tensors": [{"name": "a", "shape": [6]}]})
    layout = ParallelLayout(kind="parallel", pipeline=3, data=2, zero=True)
    ranges = layout_ranges(state, layout, 6).unrolled()
    found = [listed(ranges, k) for k in range(6)]
    assert found == [[0, 1, 2], [3, 4, 5], [], [], [], []]


def test_flat_pieces_are_rounded_up() -> None:
    """Ten parameters in four pieces are 3, 3, 3, 1, and five in four leave the last one empty."""
    assert [len(listed(equal_pieces(10, 4), k)) for k in range(4)] == [3, 3, 3, 1]
    assert [len(listed(equal_pieces(5, 4), k)) for k in range(4)] == [2, 2, 1, 0]


@pytest.mark.parametrize("seed", range(30))
def test_uncovered_counts_as_sets_do(seed: int) -> None:
    """The sweep counts what the difference of sets has, with ranges that overlap."""
    rng = np.random.default_rng(seed)

    def family() -> Ranges:
        start = rng.integers(0, 20, 8)
        return Ranges(rng.integers(0, 3, 8), start, start + rng.integers(1, 6, 8))

    needed, held = family(), family()
    missing = [len(set(listed(needed, k)) - set(listed(held, k))) for k in range(3)]
    assert uncovered(needed, held, 3).tolist() == missing


def random_case(rng: np.random.Generator) -> tuple[dict[str, Any], list[dict[str, Any]]]:
    """Return a small state with row-split tensors, and two layouts of at most six shards."""
    tensors = []
    for number in range(rng.integers(1, 5)):
        split = str(rng.choice(["row", "row", "column", "vocabulary", "replicated"]))
        parts = int(rng.integers(1, 3))
        shape = [int(rng.integers(1, 12)), 6 * parts * int(rng.integers(1, 3))]
        tensors.append(
            {
                "name": f"t{number}",
                "shape": shape[::-1] if split == "column" else shape,
                "split": split,
                "parts": parts,
                "place": str(rng.choice(["layer", "layer", "first", "last"])),
            }
        )
    state = {"layers": int(rng.integers(1, 4)), "tensors": tensors, "bytes_per_parameter": 1}
    grids = [(1, 1, 5), (2, 1, 1), (2, 1, 3), (3, 1, 2), (2, 2, 1), (3, 2, 1), (6, 1, 1), (2, 1, 2)]
    layouts = []
    for _ in range(2):
        tensor, pipeline, data = grids[rng.integers(len(grids))]
        layout = {"kind": "parallel", "tensor": tensor, "pipeline": pipeline, "data": data}
        flat = {"kind": "flat", "shards": int(rng.integers(1, 7))}
        layouts.append(flat if rng.random() < 0.2 else layout | {"zero": bool(rng.random() < 0.7)})
    return state, layouts


def element_sets(state: State, layout: Any) -> list[set[int]]:
    """Return the parameters of every shard of a flat or parallel layout."""
    if layout.kind == "parallel":
        return [set(each) for each in expected(state, layout)]
    numbers = range(round(state.count()))
    chunk = -(-len(numbers) // layout.shards)
    return [set(numbers[k * chunk : (k + 1) * chunk]) for k in range(layout.shards)]


def replay(plan: StridedPlan, held: list[set[int]], wanted: list[set[int]]) -> dict[Any, int]:
    """Return the parameters that each device sends without holding them, or lacks at the end."""
    after = [set(each) for each in held]
    sent: list[set[int]] = [set() for _ in held]
    for k in range(len(plan.start)):
        firsts = plan.start[k] + plan.stride[k] * np.arange(plan.repeats[k])
        piece = set((firsts[:, None] + np.arange(plan.length[k])).ravel().tolist())
        sent[plan.sender[k]] |= piece
        after[plan.receiver[k]] |= piece
    faults = {("range-not-held", f"device{d}"): len(sent[d] - held[d]) for d in range(len(held))}
    for shard, device in zip(wanted, plan.device, strict=True):
        faults["range-missing", f"device{device}"] = len(shard - after[device])
    return {key: count for key, count in faults.items() if count}


@pytest.mark.exhaustive
@pytest.mark.parametrize("seeds", [range(30), pytest.param(range(30, 300), marks=pytest.mark.slow)])
def test_strided_plans_against_single_elements(build, seeds: range) -> None:
    """Optimum, transfers and the faults of damaged plans are those of sets of single elements."""
    repeated = 0
    damaged = 0
    for seed in seeds:
        rng = np.random.default_rng(seed)
        state, layouts = random_case(rng)
        instance = build(*layouts, (6, 6), state=state)
        held = element_sets(instance.state, instance.layout.old)
        held += [set()] * (6 - len(held))
        wanted = element_sets(instance.state, instance.layout.new)
        lacks = np.array([[len(shard - each) for each in held] for shard in wanted])
        orders = np.array(list(itertools.permutations(range(6), len(wanted))))
        least = lacks[np.arange(len(wanted)), orders].sum(axis=1).min()

        plan = solve(instance, Run(options={"strided": True})).plan
        assert replay(plan, held, wanted) == {}, seed
        for each in (plan, solve(instance, Run(options={"strided": False})).plan):
            found = evaluate(instance, each)
            assert (found.objective.value, found.violations) == (least, ()), seed

        for k in np.flatnonzero(plan.repeats > 1)[:3]:
            repeated += 1
            columns = {name: np.array(getattr(plan, name)) for name in COLUMNS}
            # Drop rows at the top and the bottom, and perhaps let another device send the rest.
            skipped = rng.integers(plan.repeats[k])
            columns["start"][k] += skipped * plan.stride[k]
            columns["repeats"][k] = rng.integers(1, plan.repeats[k] - skipped + 1)
            columns["sender"][k] = rng.choice([plan.sender[k], rng.integers(6)])
            broken = StridedPlan(**columns)
            faults = {(x.code, x.where): x.amount for x in evaluate(instance, broken).violations}
            assert faults == replay(broken, held, wanted), seed
            damaged += bool(faults)
    assert repeated > damaged > len(seeds)


def test_work_does_not_grow_with_the_rows(build) -> None:
    """A hundred times the rows give as many ranges and transfers, a hundred times as large."""
    old = {"kind": "parallel", "data": 16, "zero": True}
    new = {"kind": "parallel", "tensor": 4, "data": 4, "zero": True}

    def sizes(rows: int) -> tuple[int, int, int, float]:
        state = {"layers": 6, "tensors": [{"name": "w", "shape": [rows, 64], "split": "row"}]}
        instance = build(old, new, (16, 16), state=state)
        result = pl.solve(instance)
        assert (result.status, result.plan.kind) == ("optimal", "strided_transfers")
        view = instance.view
        return len(view.held), len(view.wanted), len(result.plan.start), result.value / rows

    assert sizes(96_000) == sizes(9_600_000)


@pytest.mark.parametrize(
    ("rows", "value", "words"), [(10**7, False, "every row"), (4, "no", "neither true nor false")]
)
def test_the_option_strided_is_checked(build, rows: int, value: Any, words: str) -> None:
    """Rows that are too many to list are refused, and so is a value that is no truth value."""
    state = {"layers": 6, "tensors": [{"name": "w", "shape": [rows, 64], "split": "row"}]}
    instance = build(2, {"kind": "parallel", "tensor": 2}, (2, 2), state=state)
    with pytest.raises(pl.InputError, match=words):
        pl.solve(instance, options={"strided": value})


@pytest.mark.parametrize(
    "changes",
    [
        {"stride": [7]},
        {"repeats": [5]},
        {"repeats": [0]},
        {"repeats": [2**62], "stride": [2**62]},
        {"length": [5]},
        {"length": [0]},
        {"length": [2**63 - 1], "repeats": [1]},
        {"start": [-4]},
        {"start": [64]},
    ],
)
def test_a_strided_transfer_stays_within_its_tensor(build, changes: dict[str, list[int]]) -> None:
    """The right halves of four rows may be sent, but nothing past a row or in the next layer."""
    state = {"layers": 2, "tensors": [{"name": "w", "shape": [4, 8], "split": "row"}]}
    instance = build(1, {"kind": "parallel", "tensor": 2}, (1, 2), state=state)
    good = {"sender": [0], "receiver": [1], "start": [4], "length": [4], "repeats": [4]}
    good |= {"stride": [8], "device": [0, 1]}
    (lacking,) = evaluate(instance, StridedPlan(**good)).violations
    assert (lacking.code, lacking.amount) == ("range-missing", 16 * 12)
    (found,) = evaluate(instance, StridedPlan(**good | changes)).violations
    assert found.code == "range-outside"
