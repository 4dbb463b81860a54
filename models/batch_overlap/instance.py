"""The instance of batch overlap, and the validation that involves several fields.

Validation has two steps. The first checks the source of the times, which is either the measured
`operations` or a roofline `estimate`. The second needs valid times, and checks the *splits*: the
ways to divide each batch into parts.

The base class `Fields` declares the input. It derives `batches`, the batch sizes to plan in tokens;
`splits`, a list of tuples of part sizes for each of them; and the `names` of a layer's operations.
"""

from collections.abc import Iterator
from typing import Any

from planner.models.base.defaults import Default
from planner.models.base.errors import Issue, repeated
from planner.models.base.readable import counted
from planner.models.batch_overlap.fields import MAX_SPLITS, MAX_TASKS, Fields
from planner.models.batch_overlap.roofline import Estimate

INPUT_ERRORS = {
    "time-unmeasured": (
        "An operation has no time for a size that is needed.",
        "`batch: 100` with times for 64 and 128",
        "Measure it, or plan a measured size.",
    ),
}

MAX_TIME_RATIO = 1e8
"""Longest over shortest operation time, above which a wrong unit is assumed."""
T3_SLOWDOWN = {"compute": 1.21, "network": 1.07}
"""What T3 (arXiv 2401.16677) implies for an all-reduce on a fifth of the GPU."""
_T3_WORDS = "T3's " + " and ".join(f"{factor} for {name}" for name, factor in T3_SLOWDOWN.items())


class BatchOverlap(Fields):
    """Split a batch so that one part computes while another communicates.

    Minimises `period`, the steady-state time per layer, averaged over the batch sizes.
    """

    _defaults = (
        Default(
            path="slowdown",
            value=lambda instance: dict(T3_SLOWDOWN) if instance.estimate else {},
            meaning=f"{_T3_WORDS} with an `estimate`, and otherwise none",
            matters=lambda _: False,  # A split batch without a slowdown has its own warning.
        ),
    )

    def _question(self) -> Iterator[tuple[str, str]]:
        yield from super()._question()
        if self.slowdown and not self._is_written("slowdown"):
            yield "assumed", f"`slowdown` is {_T3_WORDS}"

    def _named_figures(self) -> dict[str, Any]:
        """Return the fields that name catalog entries, with the entries' values instead.

        The values of the GPU's `preset` are already filled in, so only its name is removed.
        """
        if self.estimate is None:
            return {}
        gpu = self.estimate.gpu.model_copy(update={"preset": None})
        return {"estimate": self.estimate.model_copy(update={"gpu": gpu})}

    def summary(self) -> str:
        """Return one line: operations, batch sizes and splits."""
        splits = counted(sum(map(len, self.splits.values())), "split")
        sizes = counted(len(self.batches), "batch size")
        return f"{counted(len(self.names), 'operation')}, {sizes}, {splits}"

    def cross_check(self) -> Iterator[Issue]:
        """Yield the errors of the times or, if they have none, of the splits."""
        if self.is_normalised:  # `units: normalised`, under which quantities are bare numbers.
            yield _issue("units-physical", "times need physical units", "Remove `units`.", "units")
            return
        if bool(self.operations) == bool(self.estimate):
            message = "exactly one of `operations` and `estimate` is needed"
            yield _issue("one-of", message, "Give one of the two.", "operations")
            return

        if self.estimate:
            time_issues = list(_estimate_issues(self.estimate))
        else:
            time_issues = list(_operation_issues(self))
        yield from time_issues

        if not time_issues:
            yield from _slowdown_issues(self)
            yield from _split_issues(self)


def _issue(code: str, message: str, fix: str, *loc: str | int) -> Issue:
    return Issue(code=code, loc=loc, message=message, fix=fix)


def _operation_issues(fields: Fields) -> Iterator[Issue]:
    """Yield repeated names, unknown predecessors, missing times and misspelt resources."""
    yield from repeated(("operations",), (operation.name for operation in fields.operations))

    # An operation's `times` are by size in tokens, and `after` names its predecessors.
    sizes = {size for operation in fields.operations for size in operation.times}
    earlier_names: set[str] = set()
    first_spellings: dict[str, str] = {}
    for index, operation in enumerate(fields.operations):
        for name in sorted(set(operation.after or ()) - earlier_names):
            message = f"no operation `{name}` is listed before this one"
            fix = "List it first, or correct the name."
            yield _issue("not-one-of", message, fix, "operations", index, "after")
        earlier_names.add(operation.name)

        if missing := sorted(sizes - operation.times.keys()):
            message = f"`{operation.name}` has no time for {missing} tokens"
            fix = "Give all operations the same sizes."
            yield _issue("time-unmeasured", message, fix, "operations", index, "times")

        # `Compute` and `compute` would be two resources, whose operations could overlap.
        spelling = first_spellings.setdefault(operation.resource.lower(), operation.resource)
        if spelling != operation.resource:
            message = f"`{operation.resource}` differs from the resource `{spelling}` only in case"
            fix = f"Write `{spelling}`."
            yield _issue("not-one-of", message, fix, "operations", index, "resource")

    if missing := sorted(set(fields.batch) - sizes):
        fix = f"Measure them, or choose from {sorted(sizes)}."
        yield _issue("time-unmeasured", f"there are no times for {missing} tokens", fix, "batch")


def _estimate_issues(estimate: Estimate) -> Iterator[Issue]:
    """Yield inconsistent parameter counts, missing GPU data, and a model that does not fit."""
    # `model.weights` divides a layer's active parameters among attention and the feed-forward
    # network. The latter gets what attention leaves, which is negative if the input is wrong.
    model = estimate.model
    if model.active > model.parameters or min(model.weights) <= 0:
        message = (
            "the active parameters exceed the total, or are fewer than those of attention alone"
        )
        fix = "Count them over all layers, as in `70B`; check `hidden` and `kv_per_token`."
        yield _issue("out-of-range", message, fix, "estimate", "model")

    # An omitted field of the GPU is zero, which is a valid value only for the latency.
    missing = [field for field, value in estimate.gpu if value == 0 and field != "latency"]
    if missing:
        message = f"the GPU has no {', '.join(missing)}"
        yield _issue("missing-key", message, "Give these, or a `preset`.", "estimate", "gpu")
    elif estimate.largest_batch < 1:  # The tokens whose KV cache fits beside the weights.
        yield _too_few_gpus(estimate)


def _too_few_gpus(estimate: Estimate) -> Issue:
    """Return the error that the weights and the KV cache of a one-token batch do not fit."""
    needed_bytes = estimate.model.value_bytes * estimate.model.parameters + estimate.cache
    min_gpus = needed_bytes // estimate.gpu.memory + 1
    suggested_gpus = estimate.gpu.count
    while suggested_gpus < min_gpus:
        suggested_gpus *= 2

    replica = counted(estimate.gpu.count, "GPU")
    message = f"the weights leave no memory for a batch on the {replica} of one replica"
    fix = (
        f"A replica needs {min_gpus:.0f} GPUs or more, and of a `cluster` it takes at most one "
        f"NVLink domain. Use larger GPUs, or `--set estimate.gpu.count={suggested_gpus}`."
    )
    return _issue("out-of-range", message, fix, "estimate", "gpu", "count")


def _slowdown_issues(fields: Fields) -> Iterator[Issue]:
    """Yield an error for each key of `slowdown`, a factor per resource, that names no resource."""
    # An estimate for one GPU has no network operation, but may still name that resource.
    known = ["compute", "memory", "network"] if fields.estimate else fields.resources
    for name in sorted(fields.slowdown.keys() - known):
        message = f"no operation runs on `{name}`"
        yield _issue("not-one-of", message, f"Use one of {', '.join(known)}.", "slowdown", name)


def _split_issues(fields: Fields) -> Iterator[Issue]:
    """Yield the first reason, if any, why the splits cannot be searched."""
    # A task is one operation of one part, and `choices.parts` lists the allowed numbers of parts.
    tasks = len(fields.names) * max(fields.choices.parts)
    if tasks > MAX_TASKS:
        message = f"operations x parts is {tasks}, above the limit of {MAX_TASKS}"
        fix = (
            "Give one layer only, merge consecutive operations on the same resource, or allow "
            "fewer parts."
        )
        yield _issue("out-of-range", message, fix, "operations")
        return

    all_splits = [split for splits in fields.splits.values() for split in splits]
    if len(all_splits) > MAX_SPLITS:
        message = f"there are more than {MAX_SPLITS:,} ways to split the batches"
        yield _issue("out-of-range", message, "Give fewer batches, sizes or parts.", "choices")
        return

    if unsplittable := [batch for batch, splits in fields.splits.items() if not splits]:
        message = f"no {list(fields.choices.parts)} known sizes add up to {unsplittable} tokens"
        fix = "Allow 1 part, or measure the sizes of the parts."
        yield _issue("time-unmeasured", message, fix, "choices", "parts")
        return

    # `layer(sizes).time` has the time of each operation for each size. Passing all sizes at once
    # thus gives the range of the times that the search will use.
    part_sizes = {size for split in all_splits for size in split}
    times = fields.layer((*part_sizes, *fields.batches)).time
    if times.max() > MAX_TIME_RATIO * times.min():
        message = (
            f"times from {times.min():g} s to {times.max():g} s differ by more than a factor of 1e8"
        )
        field = "estimate" if fields.estimate else "operations"
        yield _issue("out-of-range", message, "Check their units.", field)
