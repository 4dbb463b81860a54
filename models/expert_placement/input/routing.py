"""Reads the recorded token routing of a mixture-of-experts (MoE) model with L layers of E experts.

A recording is either a *trace*, which lists the k experts of every token in every layer, or token
counts per expert for one or more *steps*, which are batches or time windows. `Routing` holds either
form. It derives the *loads*, the tokens of each expert, and the *transitions*, the tokens from each
expert to each expert of the next layer.

`read_routing` validates the instance's `workload`. It also holds out the end of the recording, so
that a plan can be tested on tokens that it was not made for.
"""

import functools
import math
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
"""Minimum length of a recording for part of it to be held out by default. Tuning values."""
MAX_TOP_K = 64
"""Maximum number of experts per token and layer in a trace."""


@dataclass(frozen=True, eq=False, kw_only=True)
class Routing:
    """The experts that tokens were routed to in L layers of E experts, as a trace or as counts."""

    fields: Fields
    experts: int
    trace: NDArray[np.int16] | None = None
    """[tokens, L, k]: a token's distinct experts, the primary one first, padded with -1."""
    steps: FloatArray | None = None
    """[steps, L, E] tokens; there is either this or a trace."""
    given_transitions: FloatArray | None = None
    """[L - 1, E, E] transitions, if they are given rather than counted in a trace."""

    @property
    def records(self) -> NDArray[Any]:
        """The trace or the steps."""
        records = self.steps if self.trace is None else self.trace
        assert records is not None
        return records

    @property
    def step_count(self) -> int:
        """The number of steps; a trace is cut into batches, of which the last may be short."""
        if self.trace is None:
            return len(self.records)
        return math.ceil(len(self.trace) / self.fields.workload.batch_tokens)

    def by_step(self, layer: int, batch: int | None = None) -> FloatArray:
        """Return the tokens [steps, E] of one layer; `batch` overrides a trace's step length."""
        if self.trace is None:
            return self.records[:, layer]

        # Count with one bincount: each step has E + 1 bins, of which the first takes the padding.
        step_of_token = np.arange(len(self.trace)) // (batch or self.fields.workload.batch_tokens)
        bins_per_step = self.experts + 1
        bins = step_of_token[:, None] * bins_per_step + 1 + self.trace[:, layer]
        counts = np.bincount(bins.ravel(), minlength=(step_of_token[-1] + 1) * bins_per_step)
        return counts.reshape(-1, bins_per_step)[:, 1:].astype(np.float64)

    @functools.cached_property
    def loads(self) -> FloatArray:
        """[L, E] routed tokens."""
        # With one batch as long as the recording, a trace is counted in a single step.
        length, layers = self.records.shape[:2]
        return np.array([self.by_step(layer, batch=length).sum(axis=0) for layer in range(layers)])

    @functools.cached_property
    def checksum(self) -> int:
        """CRC-32 of the records."""
        return zlib.crc32(np.ascontiguousarray(self.records).data)

    @functools.cached_property
    def weights(self) -> FloatArray:
        """[L, E] weight of each expert in the load objectives; by default its tokens."""
        steps_by_layer = (self.by_step(layer) for layer in range(len(self.loads)))

        # As in METRO (arXiv 2512.09277): the share of the steps in which an expert is activated.
        if self.fields.objective == "activated_experts":
            return np.array([(steps > 0).mean(axis=0) for steps in steps_by_layer])

        # As in FlashLB: the number of steps x (mean + risk x standard deviation).
        risk = self.fields.workload.risk
        if self.fields.objective == "load" and risk:
            weights = []
            for steps in steps_by_layer:
                weights.append(steps.sum(axis=0) + risk * len(steps) * steps.std(axis=0))
            return np.array(weights)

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

        # By default only a token's primary expert counts.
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
    # Count all pairs with one bincount. Row 0 and column 0 take the padding.
    width = experts + 1
    bins = (first.astype(np.int64)[:, :, None] + 1) * width + 1 + second[:, None, :]
    counts = np.bincount(bins.ravel(), minlength=width**2).reshape(width, width)
    return counts[1:, 1:].astype(np.float64)


def read_routing(fields: Fields, model: Model) -> tuple[Routing, TemporalSplit | None, list[str]]:
    """Return the whole recording, its split if a part is held out, and notes for the user.

    Raises `InvalidFieldError`.
    """
    notes: list[str] = []
    if fields.workload.trace is not None:
        recording = _read_trace(fields, model, notes)
    else:
        recording = _read_counts(fields, model, notes)

    if fields.objective == "step_load" and fields.workload.risk:
        notes.append("`workload.risk` is ignored: `step_load` accounts for varying loads.")
    return recording, _split_in_time(recording), notes


def _split_in_time(recording: Routing) -> TemporalSplit | None:
    """Hold out the share `workload.held_back` from the end; `None` if nothing is held out."""
    fields = recording.fields
    is_trace = recording.trace is not None
    length = len(recording.records)
    can_split = length > 1 and recording.given_transitions is None

    share = fields.workload.held_back
    if share is None:
        if fields.objective == "step_load":
            # This objective holds steps out only for a trial, and its real plan uses all of them.
            is_long_enough = recording.step_count > 1
        else:
            is_long_enough = length >= MIN_LENGTH_TO_SPLIT["tokens" if is_trace else "steps"]
        share = HELD_OUT_SHARE if can_split and is_long_enough else 0.0
    if not share:
        return None

    if not can_split:
        message = "summed loads cannot be split into profile and held-out tokens"
        fix = "Give a trace or the loads of several steps, or remove it."
        raise InvalidFieldError("routing-shape", "workload.held_back", message, fix)

    # Each part gets at least one token or step.
    held_out_length = min(max(round(share * length), 1), length - 1)
    earlier, later = np.split(recording.records, [length - held_out_length])
    if is_trace:
        return TemporalSplit(replace(recording, trace=earlier), replace(recording, trace=later))
    return TemporalSplit(replace(recording, steps=earlier), replace(recording, steps=later))


def moe_rows(
    array: NDArray[Any], model: Model, path: str, *, dense_must_be_empty: bool
) -> NDArray[Any]:
    """Return `array` [n, layers, m] without the rows of dense layers, if it has such rows.

    With `dense_must_be_empty`, rows count as dense layers only if they hold nothing above 0.
    Raises `InvalidFieldError` for the field at `path` if the layers do not match the model.
    """
    row_count = array.shape[1]
    dense = sorted(set(model.dense_layers or ()))

    # First try to read the rows as all decoder layers, and then as the MoE layers only.
    may_have_dense = bool(dense) and dense[-1] < row_count and len(dense) < row_count
    if may_have_dense and dense_must_be_empty:
        may_have_dense = not (array[:, dense] > 0).any()
    if may_have_dense and model.layers in (None, row_count - len(dense)):
        return np.delete(array, dense, axis=1)
    if model.layers in (None, row_count):
        return array

    message = f"the array has {row_count} layers, the model {model.layers} with experts"
    if dense:
        message += f" and {len(dense)} dense ones, to which no token is routed"
    fix = "Give a row per MoE layer or decoder layer, or set `model.layers`, `model.dense_layers`."
    raise InvalidFieldError("routing-shape", path, message, fix)


def misshapen(path: str, array: NDArray[Any], wanted: str) -> InvalidFieldError:
    """Return the error for an array that lacks the `wanted` axes."""
    message = f"the array has the shape {list(array.shape)}"
    return InvalidFieldError("routing-shape", path, message, f"Give {wanted}.")


def _read_trace(fields: Fields, model: Model, notes: list[str]) -> Routing:
    """Read `workload.trace`, dropping repeated ids and tokens that skip a layer, with `notes`."""
    path = "workload.trace"
    assert fields.workload.trace is not None
    array = array_of(fields.workload.trace, path)

    if array.ndim not in (2, 3) or array.shape[1] > MAX_SIZE or array[0, 0].size > MAX_TOP_K:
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

    ids = np.atleast_3d(ids_of(array, path, model.experts))
    trace = moe_rows(ids, model, path, dense_must_be_empty=True)
    choices = np.ascontiguousarray(np.moveaxis(trace, 2, 0))  # [k, tokens, L]
    repeats = _normalise_choices(choices)

    is_complete = (choices[0] >= 0).all(axis=1)
    if not is_complete.any():
        fix = "Name the layers without experts in `model.dense_layers`."
        raise InvalidFieldError("routing-value", path, "no token has an expert in every layer", fix)
    if repeats:
        notes.append(f"Ids that repeat within a token and layer count once: {repeats}.")
    if not is_complete.all():
        notes.append(
            f"Tokens without an expert in some layer are left out: {(~is_complete).sum()}."
        )

    # Drop the positions among the k that hold only padding. Everything is computed layer by layer,
    # so a layer's ids are stored together in memory.
    is_used = (choices >= 0).any(axis=(1, 2))
    by_layer = np.ascontiguousarray(choices[is_used][:, is_complete].T)  # [L, tokens, k]
    return Routing(fields=fields, experts=model.experts, trace=by_layer.swapaxes(0, 1))


def _normalise_choices(choices: NDArray[Any]) -> int:
    """Replace repeated ids in `choices` [k, tokens, L] by -1, in place, and return their number.

    Where the primary expert is padding, the token's next expert takes its place.
    """
    primary = choices[0]
    repeats = 0
    for position in range(1, len(choices)):
        choice = choices[position]
        is_repeat = (choices[:position] == choice).any(axis=0) & (choice >= 0)
        choice[is_repeat] = -1
        repeats += int(is_repeat.sum())

        lacks_primary = primary < 0
        primary[lacks_primary] = choice[lacks_primary]
        choice[lacks_primary] = -1
    return repeats


def _read_counts(fields: Fields, model: Model, notes: list[str]) -> Routing:
    """Read `workload.loads` and `workload.transitions`, or generate synthetic loads."""
    workload = fields.workload
    layers = model.layers
    experts = model.experts
    transitions = None

    if workload.is_synthetic and workload.synthetic:
        steps = synthetic_loads(workload.synthetic, model)

    if workload.transitions is not None:
        path = "workload.transitions"
        array = amounts_of(array_of(workload.transitions, path), path)
        transitions = array[None] if array.ndim == 2 else array
        if transitions.ndim != 3:
            raise misshapen(path, array, "[layers - 1, experts, experts]")

        layers = layers or len(transitions) + 1
        experts = experts or transitions.shape[2]
        if transitions.shape != (layers - 1, experts, experts):
            wanted = f"[{layers - 1}, {experts}, {experts}], or set `model.layers`, `model.experts`"
            raise misshapen(path, array, wanted)

        # Unless loads are given too, they are the tokens that leave each expert, and in the last
        # layer those that arrive.
        steps = np.vstack([transitions.sum(axis=2), transitions[-1].sum(axis=0)])[None]

    if workload.loads is not None:
        path = "workload.loads"
        array = amounts_of(array_of(workload.loads, path, experts=experts), path)
        if not 1 <= array.ndim <= 3 or experts not in (None, array.shape[-1]):
            width = experts or "experts"
            raise misshapen(path, array, f"[layers, {width}] or [steps, layers, {width}]")

        sized_model = model.model_copy(update={"layers": layers})
        steps = np.array(array, ndmin=3, copy=None)
        steps = moe_rows(steps, sized_model, path, dense_must_be_empty=True)
        if workload.cumulative:
            steps = _differences(steps)

        has_tokens = steps.any(axis=(1, 2))
        if has_tokens.any() and not has_tokens.all():
            notes.append(f"Steps without tokens are left out: {(~has_tokens).sum()}.")
            steps = steps[has_tokens]

    if max(steps.shape[1:]) > MAX_SIZE:
        raise misshapen(path, array, f"at most {MAX_SIZE} layers and experts")
    return Routing(
        fields=fields, experts=steps.shape[2], steps=steps, given_transitions=transitions
    )


def _differences(readings: FloatArray) -> FloatArray:
    """Return the tokens between readings of counters; the first reading covers an unknown time."""
    steps = np.diff(readings, axis=0)
    if not steps.any() or (steps < 0).any():
        message = "counters need two different readings, and must never fall"
        fix = "Give the readings between two restarts, oldest first, or remove `cumulative`."
        raise InvalidFieldError("routing-value", "workload.cumulative", message, fix)
    return steps
