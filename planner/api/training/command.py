"""The `planner train` command line that asks a given `Question`.

For example: `planner train llama-3-8b --gpus H100:8 --batch 64 --sequence 4096 --lora 16`. A field
of the job that has no option of its own becomes `--set job.NAME=VALUE`.
"""

import json
import shlex
from collections.abc import Iterator, Mapping
from typing import Any, cast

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


def command(question: Question) -> str | None:
    """Return a command for a shell; `None` if an input was given as an object."""
    if not _has_only_named_inputs(question):
        return None

    words = ["planner", "train", cast("str", question.model_argument)]
    if question.cluster_argument:
        words += ["--cluster", question.cluster_argument]
    if question.gpus:
        words += ["--gpus", ",".join(map(str, question.gpus))]
    if question.measurements_argument:
        words += ["--measurements", question.measurements_argument]

    for option in _job_options(dict(question.data["job"])):
        words += option

    price = question.price
    if isinstance(price, Mapping):
        words += ["--price", ",".join(f"{gpu}={value:g}" for gpu, value in price.items())]
    elif price is not None:
        words += ["--price", f"{price:g}"]

    for path, value in question.changes:
        words += ["--set", f"{path}={_yaml(value)}"]
    return shlex.join(words)


def _has_only_named_inputs(question: Question) -> bool:
    """Return whether the model, the cluster and any measurements were given as names or files."""
    if question.model_argument is None:
        return False
    if question.cluster_argument:
        return True  # A cluster's file may also hold the measurements.

    # `--gpus` alone must describe the cluster. It does not if it selects nodes of a `site`.
    if not question.gpus or question.site:
        return False
    return bool(question.measurements_argument) or not question.data.get("measurements")


def _job_options(job: dict[str, Any]) -> Iterator[tuple[str, str]]:
    """Yield the options for the fields of a job, without those that are implied."""
    implied = {
        "precision": "bf16",
        "framework": Job.model_validate(job | {"framework": None}).effective_framework,
        "loss": Job.model_validate(job | {"loss": None}).effective_loss,
    }
    job = {name: value for name, value in job.items() if value != implied.get(name)}

    # Each field that gets an option is removed from `job`, and the rest need `--set`.
    if "tokens" in job:
        job["tokens"] = exact_tokens(job["tokens"])
    for name, option in _OPTIONS.items():
        if name in job:
            yield option, str(job.pop(name))

    # `--lora` implies frozen weights in bf16, and `--qlora` in nf4. No option implies int8.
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
    """Return a value for `--set`: a plain word as it is, and anything else as JSON."""
    return value if isinstance(value, str) and value.isidentifier() else json.dumps(value)
