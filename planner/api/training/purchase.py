"""The question of how many GPUs to buy or rent for a training job, as a study.

Each range of GPUs, such as `H100:8..256`, stands for the sizes 8, 16, ..., 256. The study solves
the job on each size. With a deadline it chooses the cheapest size that meets it, and otherwise the
fastest that costs little more than the cheapest. `planner.studies.sizing` runs the study.
"""

import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from pydantic_core import PydanticCustomError

from planner.api.sources import InstanceSource
from planner.api.training.command import command
from planner.api.training.question import (
    ClusterSource,
    ModelSource,
    Prices,
    Question,
    job_fields,
    question,
)
from planner.api.training.summary.words import method_words, short_count
from planner.formats.yaml_writer import instance_text
from planner.loading.changes.overrides import Overrides
from planner.loading.changes.written import for_change
from planner.loading.shared.gpus import Gpus, check_precision, pool_with, read_gpus
from planner.loading.validation.notes import without_notes
from planner.loading.words import quote
from planner.models.base.errors import refuse
from planner.models.base.quantities import DURATION, parse
from planner.results.durations import spelt_out
from planner.results.result import Result

FLAT_COST = "5 %"
"""Without a deadline, the fastest size is chosen that costs at most this more than the cheapest."""
UNIT_TOKENS = 1e9
"""The tokens for which durations and costs are given if the job has none."""


@dataclass(frozen=True, slots=True)
class Purchase:
    """A sizing question."""

    question: Question
    """The model, job and cluster. `question.on(gpus)` is the same job on other GPUs."""
    ranges: Sequence[Sequence[Gpus]]
    """The sizes of each range. A size is a type of GPU, their `number`, and how many `per_node`."""
    deadline: str | None

    @property
    def sizes(self) -> list[Gpus]:
        """The sizes of all ranges."""
        return list(dict.fromkeys(size for sizes in self.ranges for size in sizes))

    def study(self, sizes: Sequence[Gpus]) -> dict[str, Any]:
        """Return the fields of a study file with a case for each size; raises `InputError`."""
        with without_notes():
            instances = {_label(size): self.question.on([size]).instance() for size in sizes}
        first = next(iter(instances.values()))

        # `choose` is the study's rule for picking a case. Without a price, GPU hours are the cost.
        cost = "gpu_hours" if first.clusters[0].price is None else "cost"
        choose: dict[str, Any]
        if self.deadline is None:
            choose = {"minimise": "duration", "near_best": {cost: FLAT_COST}}
        else:
            choose = {"minimise": cost, "at_most": {"duration": self.deadline}}

        title = f"Which GPUs train {first.name}"
        if first.view.training.adapter:  # Such as LoRA.
            title += f" with {method_words(first.view)}"
        title += f" on {short_count(first.view.run_tokens or 0)} tokens"
        if self.deadline:
            title += f" within {spelt_out(self.deadline)}"

        # `for_change` gives an instance's fields as written. The cases differ only in `cluster`.
        cases = {
            label: {"cluster": for_change(instance)["cluster"]}
            for label, instance in instances.items()
        }
        return {
            "study": 1,  # The version of the file format.
            "name": f"{title}?",
            "choose": choose,
            "instance": for_change(first),
            "axes": {"GPUs": cases},
        }

    def command(self, size: Gpus, options: Sequence[str] = ()) -> str | None:
        """Return the `planner train` command that gives the plan of a size, if there is one."""
        start = command(self.question.on([size]))
        if start is None:
            return None
        return f"{start} {shlex.join(options)}".strip()


def purchase(
    model: ModelSource,
    gpus: str,
    *,
    cluster: ClusterSource | None = None,
    measurements: InstanceSource | Result | None = None,
    price: Prices | None = None,
    deadline: str | None = None,
    overrides: Overrides = (),
    simplest: bool = False,
    **job: Any,
) -> Purchase:
    """Return the question for the arguments of `planner.size`; raises `InputError`."""
    ranges = [list(_doublings(entry)) for entry in gpus.strip(", ").split(",")]
    fields = job_fields(**job)
    check_precision([sizes[0] for sizes in ranges], fields["precision"])

    # The question is built for the first size; `Purchase` moves it to the others.
    first_size = ranges[0][0]
    asked = question(model, str(first_size), cluster, fields, overrides, price)
    asked = asked.with_measurements(measurements)

    # If the user has described a cluster (`site`), it decides how many GPUs a node has.
    if site := asked.site:
        ranges = [
            [size._replace(per_node=pool_with(site, size).gpus_per_node) for size in sizes]
            for sizes in ranges
        ]

    # A pool is a set of equal nodes, so a partly filled node forms a second one. Extend the user's
    # overrides of the first pool, such as its price or NICs, to all pools.
    changes = [(path.replace("pools[0].", "pools[*]."), value) for path, value in asked.changes]
    asked = replace(asked, overrides=changes)
    if simplest:  # Prefer the simplest plan that is nearly as fast as the fastest.
        asked = asked.simplest()

    # Durations and costs need the length of the run.
    tokens = asked.instance().view.run_tokens
    if deadline is not None:
        _check_deadline(deadline, tokens)
    elif tokens is None:
        asked = replace(asked, data={**asked.data, "job": {"tokens": UNIT_TOKENS} | fields})
    return Purchase(asked, ranges, deadline)


def study_text(fields: Mapping[str, Any]) -> str:
    """Return a study as YAML, its keys in the given order."""
    return "".join(instance_text({key: value}) for key, value in fields.items())


def _check_deadline(deadline: str, tokens: float | None) -> None:
    if tokens is None:
        fix = "Add them, as in --tokens 2T."
        raise refuse("missing-key", "a deadline needs the tokens of the run", fix, path="tokens")

    fix = "Write it as in `30 d` or `12 h`."
    try:
        seconds = parse(deadline, DURATION)
    except PydanticCustomError as error:
        raise refuse(error.type, error.message(), fix, path="deadline") from None
    if seconds <= 0:
        raise refuse("out-of-range", "the deadline is not positive", fix, path="deadline")


def _doublings(entry: str) -> Iterator[Gpus]:
    """Yield the sizes of `NAME:LOW..HIGH` or `NAME:LOW..HIGHxGPUS`, both ends included."""
    # `H100:8..256` is read as `H100:8` and as `H100:256`.
    range_pattern = r"(\d+)\s*\.\.\s*(\d+)"
    low, *other_kinds = read_gpus(re.sub(range_pattern, r"\1", entry, count=1))
    high, *_ = read_gpus(re.sub(range_pattern, r"\2", entry, count=1))
    if other_kinds or low.number > high.number:
        message = f"{quote(entry)} is not an increasing range of one kind of GPU"
        raise refuse("gpus-invalid", message, "Write it as in `H100:8..256,H200:8..256`.", "gpus")

    number = low.number
    while number < high.number:
        yield low._replace(number=number)
        number *= 2
        if number > low.per_node:  # Round down to whole nodes.
            number -= number % low.per_node
    yield high


def _label(size: Gpus) -> str:
    """Return the name of a case, as in `64 H100-80G`."""
    name, _, count = str(size).rpartition(":")
    return f"{count} {name}"
