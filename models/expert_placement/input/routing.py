"""Recorded token routing as load and transition counts, with its profile / held-out split."""

import functools
import zlib
from dataclasses import dataclass, replace
from typing import Any, NamedTuple

import numpy as np
from numpy.typing import NDArray

from planner.models.base.arrays import FloatArray
from planner.models.expert_placement.input.arrays import (
    InvalidFieldError,
    amounts_of,
    array_of,
    ids_of,
)
from planner.models.expert_placement.input.fields import MAX_SIZE, Fields, Model
from planner.models.expert_placement.input.synthetic import synthetic_loads

HELD_OUT_SHARE = 0.2
"""Default fraction of a recording that is held out."""
MIN_LENGTH_TO_SPLIT = {"tokens": 100, "steps": 5}
"""Minimum length of a recording for part of it to be held out by default."""


@dataclass(frozen=True, eq=False, kw_only=True)
class Routing:
    """The experts that tokens were routed to in L layers of E experts, as a trace or as counts."""

    fields: Fields
    experts: int
    trace: NDArray[np.int16] | None = None
    """[tokens, L, k]: different experts, the primary one first, then -1."""
    steps: FloatArray | None = None
    """[steps, L, E] tokens; there is either this or a trace."""
    given_transitions: FloatArray | None = None

    @property
    def records(self) -> NDArray[Any]:
        """The trace or the steps."""
        records = self.steps if self.trace is None else self.trace
        assert records is not None
        return records

    @property
    def step_count(self) -> int:
        """The number of steps; the last one of a trace may be short."""
        batch = 1 if self.trace is None else self.fields.workload.batch_tokens
        return -(-len(self.records) // batch)

    def by_step(self, layer: int, batch: int | None = None) -> FloatArray:
        """Return the tokens [steps, E] of one layer."""
        if self.trace is None:
            return self.records[:, layer]
        step = np.arange(len(self.trace)) // (batch or self.fields.workload.batch_tokens)
        width = self.experts + 1
        cells = (step[:, None] * width + 1 + self.trace[:, layer]).ravel()
        counts = np.bincount(cells, minlength=(step[-1] + 1) * width)
        return counts.reshape(-1, width)[:, 1:].astype(np.float64)

    @functools.cached_property
    def loads(self) -> FloatArray:
        """[L, E] routed tokens."""
        count, layers = self.records.shape[:2]
        return np.array([self.by_step(layer, count).sum(axis=0) for layer in range(layers)])

    @functools.cached_property
    def checksum(self) -> int:
        """CRC-32 of the records."""
        return zlib.crc32(np.ascontiguousarray(self.records).data)

    @functools.cached_property
    def weights(self) -> FloatArray:
        """[L, E] weight of each expert in the load objectives.

        The tokens; with a risk z, steps x (mean + z sigma) as in FlashLB; or the share of steps in
        which an expert is activated, as in METRO (arXiv 2512.09277).
        """
        layers = map(self.by_step, range(len(self.loads)))
        if self.fields.objective == "activated_experts":
            return np.array([(steps > 0).mean(axis=0) for steps in layers])
        if self.fields.objective == "load" and (risk := self.fields.workload.risk):
            return np.array(
                [loads.sum(axis=0) + risk * len(loads) * loads.std(axis=0) for loads in layers]
            )
        return self.loads

    @property
    def has_transitions(self) -> bool:
        """Whether it is known where tokens go from layer to layer."""
        return self.trace is not None or self.given_transitions is not None

    @functools.cached_property
    def transitions(self) -> FloatArray:
        """[L - 1, E, E] tokens from an expert to one of the next layer."""
        if self.given_transitions is not None:
            return self.given_transitions
        trace = self.records if self.fields.workload.pairs == "all" else self.records[:, :, :1]
        counts = np.zeros((trace.shape[1] - 1, self.experts, self.experts))
        for layer in range(len(counts)):
            counts[layer] = pair_counts(trace[:, layer], trace[:, layer + 1], self.experts)
        return counts


class TemporalSplit(NamedTuple):
    """A recording split in time."""

    earlier: Routing
    held_out: Routing


def pair_counts(first: NDArray[Any], second: NDArray[Any], experts: int) -> FloatArray:
    """Return [E, E]: tokens with an expert in `first` and one in `second`, both [tokens, k]."""
    width = experts + 1
    cells = (first.astype(np.int64)[:, :, None] + 1) * width + 1 + second[:, None, :]
    counts = np.bincount(cells.ravel(), minlength=width**2).reshape(width, width)
    return counts[1:, 1:].astype(np.float64)


def read_routing(fields: Fields, model: Model) -> tuple[Routing, TemporalSplit | None, list[str]]:
    """Return the recording, its parts if one is held out, and notes; raises `InvalidFieldError`."""
    notes: list[str] = []
    is_trace = fields.workload.trace is not None
    recording = (
        _read_trace(fields, model, notes) if is_trace else _read_counts(fields, model, notes)
    )
    entity, count = "tokens" if is_trace else "steps", len(recording.records)
    share, can_split = fields.workload.held_back, count > 1 and recording.given_transitions is None
    by_step = fields.objective == "step_load"
    if by_step and fields.workload.risk:
        notes.append("`workload.risk` is ignored: `step_load` accounts for varying loads.")
    if share is None:
        is_long = recording.step_count > 1 if by_step else count >= MIN_LENGTH_TO_SPLIT[entity]
        share = HELD_OUT_SHARE if can_split and is_long else 0.0
    if not share:
        return recording, None, notes
    if not can_split:
        fix = "Give a trace or the loads of several steps, or remove it."
        raise InvalidFieldError(
            "routing-shape",
            "workload.held_back",
            "summed loads cannot be split into profile and held-out tokens",
            fix,
        )
    kept = count - min(max(round(share * count), 1), count - 1)
    earlier, held_out = (
        replace(recording, trace=part) if is_trace else replace(recording, steps=part)
        for part in np.split(recording.records, [kept])
    )
    return recording, TemporalSplit(earlier, held_out), notes


def moe_rows(array: NDArray[Any], model: Model, path: str, *, are_idle: bool) -> NDArray[Any]:
    """Return [n, L, m] of an array with a row per MoE layer or per decoder layer.

    `are_idle` asks that the rows of dense layers hold nothing above 0.
    """
    rows, dense = array.shape[1], sorted(set(model.dense_layers or ()))
    may_have_dense = bool(dense) and dense[-1] < rows and len(dense) < rows
    can_skip = may_have_dense and not (are_idle and (array[:, dense] > 0).any())
    if can_skip and model.layers in (None, rows - len(dense)):
        return np.delete(array, dense, axis=1)
    if model.layers in (None, rows):
        return array
    message = f"the array has {rows} layers, the model {model.layers} with experts"
    if dense:
        message += f" and {len(dense)} dense ones, to which no token is routed"
    fix = "Give a row per MoE layer or decoder layer, or set `model.layers`, `model.dense_layers`."
    raise InvalidFieldError("routing-shape", path, message, fix)


def misshapen(path: str, array: NDArray[Any], wanted: str) -> InvalidFieldError:
    """Return the error for an array that lacks the `wanted` axes."""
    message = f"the array has the shape {list(array.shape)}"
    return InvalidFieldError("routing-shape", path, message, f"Give {wanted}.")


def _read_trace(fields: Fields, model: Model, notes: list[str]) -> Routing:
    """Read `workload.trace`, dropping repeated ids and tokens that skip a layer."""
    path = "workload.trace"
    assert fields.workload.trace is not None
    array = array_of(fields.workload.trace, path)
    if array.ndim not in (2, 3) or array.shape[1] > MAX_SIZE or array[0, 0].size > 64:
        raise misshapen(path, array, "[tokens, layers] or [tokens, layers, k] with k up to 64")
    if model.experts is None:
        message = (
            "the number of experts cannot be inferred from a trace; its highest id is "
            f"{array.max():g}"
        )
        raise InvalidFieldError(
            "routing-shape", path, message, "Give `model.experts` or `model.name`."
        )
    if array.dtype.kind in "iu" and np.iinfo(array.dtype).max < model.experts - 1:
        message = f"ids of type {array.dtype} cannot represent {model.experts} experts"
        raise InvalidFieldError("routing-value", path, message, "Record the trace with 16 bits.")
    trace = moe_rows(np.atleast_3d(ids_of(array, path, model.experts)), model, path, are_idle=True)
    ranks = np.ascontiguousarray(np.moveaxis(trace, 2, 0))
    repeats = 0
    for rank in range(1, len(ranks)):
        is_repeat = (ranks[:rank] == ranks[rank]).any(axis=0) & (ranks[rank] >= 0)
        ranks[rank][is_repeat] = -1
        repeats += int(is_repeat.sum())
        # If the primary expert is padding, the next one takes its place.
        is_first = ranks[0] < 0
        ranks[0][is_first], ranks[rank][is_first] = ranks[rank][is_first], -1
    is_complete = (ranks[0] >= 0).all(axis=1)
    if not is_complete.any():
        fix = "Name the layers without experts in `model.dense_layers`."
        raise InvalidFieldError("routing-value", path, "no token has an expert in every layer", fix)
    if repeats:
        notes.append(f"Ids that repeat within a token and layer count once: {repeats}.")
    if not is_complete.all():
        notes.append(
            f"Tokens without an expert in some layer are left out: {(~is_complete).sum()}."
        )
    # Everything is computed layer by layer, so a layer's ids lie together in memory.
    layers = np.ascontiguousarray(ranks[(ranks >= 0).any(axis=(1, 2))][:, is_complete].T)
    return Routing(fields=fields, experts=model.experts, trace=layers.swapaxes(0, 1))


def _read_counts(fields: Fields, model: Model, notes: list[str]) -> Routing:
    """Read `workload.loads` and `workload.transitions`; missing loads follow from the latter."""
    work, pairs, layers, experts = fields.workload, None, model.layers, model.experts
    if work.is_synthetic and work.synthetic:
        steps = synthetic_loads(work.synthetic, model)
    if work.transitions is not None:
        path = "workload.transitions"
        array = amounts_of(array_of(work.transitions, path), path)
        pairs = array[None] if array.ndim == 2 else array
        if pairs.ndim != 3:
            raise misshapen(path, array, "[layers - 1, experts, experts]")
        layers, experts = layers or len(pairs) + 1, experts or pairs.shape[2]
        if pairs.shape != (layers - 1, experts, experts):
            wanted = f"[{layers - 1}, {experts}, {experts}], or set `model.layers`, `model.experts`"
            raise misshapen(path, array, wanted)
        steps = np.vstack([pairs.sum(axis=2), pairs[-1].sum(axis=0)])[None]
    if work.loads is not None:
        path = "workload.loads"
        array = amounts_of(array_of(work.loads, path, experts=experts), path)
        if not 1 <= array.ndim <= 3 or experts not in (None, array.shape[-1]):
            width = experts or "experts"
            raise misshapen(path, array, f"[layers, {width}] or [steps, layers, {width}]")
        sized = model.model_copy(update={"layers": layers})
        steps = moe_rows(np.array(array, ndmin=3, copy=None), sized, path, are_idle=True)
        if work.cumulative:
            steps = _differences(steps)
        is_busy = steps.any(axis=(1, 2))
        if is_busy.any() and not is_busy.all():
            notes.append(f"Steps without tokens are left out: {(~is_busy).sum()}.")
            steps = steps[is_busy]
    if max(steps.shape[1:]) > MAX_SIZE:
        raise misshapen(path, array, f"at most {MAX_SIZE} layers and experts")
    return Routing(fields=fields, experts=steps.shape[2], steps=steps, given_transitions=pairs)


def _differences(readings: FloatArray) -> FloatArray:
    """Return the tokens between readings of counters; the first reading covers an unknown time."""
    steps = np.diff(readings, axis=0)
    if not steps.any() or (steps < 0).any():
        message = "counters need two different readings, and must never fall"
        fix = "Give the readings between two restarts, oldest first, or remove `cumulative`."
        raise InvalidFieldError("routing-value", "workload.cumulative", message, fix)
    return steps
