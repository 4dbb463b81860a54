"""The `planner train` command that asks a question."""

import json
import shlex
from collections.abc import Iterator, Mapping
from typing import Any

from planner.api.training.question import Question, read_tokens
from planner.models.descriptions.job import Job

_OPTIONS = {
    "global_batch": "--batch",
    "sequence": "--sequence",
    "precision": "--precision",
    "framework": "--framework",
    "optimizer": "--optimizer",
    "tokens": "--tokens",
}
"""The fields of `job` that have an option of their own, apart from adapters."""


def command(posed: Question) -> str | None:
    """Return a command for a shell; `None` if an input was given as an object."""
    if posed.model_argument is None or not (posed.gpus or posed.cluster_argument):
        return None
    has_file = posed.measurements_argument or posed.cluster_argument
    if (posed.site and not posed.cluster_argument) or (
        posed.data.get("measurements") and not has_file
    ):
        return None
    words = ["planner", "train", posed.model_argument]
    if posed.cluster_argument:
        words += ["--cluster", posed.cluster_argument]
    if posed.gpus:
        words += ["--gpus", ",".join(map(str, posed.gpus))]
    if posed.measurements_argument:
        words += ["--measurements", posed.measurements_argument]
    for option in _job_options(dict(posed.data["job"])):
        words += option
    if isinstance(posed.price, Mapping):
        words += ["--price", ",".join(f"{name}={price:g}" for name, price in posed.price.items())]
    elif posed.price is not None:
        words += ["--price", f"{posed.price:g}"]
    for path, value in posed.changes:
        words += ["--set", f"{path}={_yaml(value)}"]
    return shlex.join(words)


def _job_options(job: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the options for the fields of a job, without those that are implied."""
    implied = {
        "precision": "bf16",
        "framework": Job.model_validate(job | {"framework": None}).effective_framework,
        "loss": Job.model_validate(job | {"loss": None}).effective_loss,
    }
    job = {name: value for name, value in job.items() if value != implied.get(name)}
    if "tokens" in job:
        job["tokens"] = exact_tokens(job["tokens"])
    for name, option in _OPTIONS.items():
        if name in job:
            yield option, str(job.pop(name))
    if job.get("adapter", {}).keys() == {"rank"}:
        option = "--qlora" if job.get("frozen_precision") == "nf4" else "--lora"
        if job.get("frozen_precision") != "int8":
            job.pop("frozen_precision", None)
        yield option, str(job.pop("adapter")["rank"])
    for name, value in job.items():
        yield "--set", f"job.{name}={_yaml(value)}"


def exact_tokens(given: float | str) -> str:
    """Return a count as in `1.5T`, without rounding it."""
    tokens = read_tokens(given)
    for factor, letter in ((1e12, "T"), (1e9, "B"), (1e6, "M")):
        if tokens >= factor:
            return f"{tokens / factor:.15g}{letter}"
    return f"{tokens:.15g}"


def _yaml(value: Any) -> str:
    return value if isinstance(value, str) and value.isidentifier() else json.dumps(value)
