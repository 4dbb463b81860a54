"""Serving memory: a GPU's weights and KV cache against the start-up logs of SGLang and vLLM.

One constant, the 2.8 GiB that are in use before the weights load, was fitted to the cached tokens
of the rows marked `fitted`. The weights have no fitted constant. vLLM's logs test only the weights,
because it sizes its cache by profiling. No GPU was run here, and no log tests the reserve that a
server needs under load.

[`serving_logs.csv`](../data/serving_logs.csv) holds the logged values, and what was inferred. Rows
without a link come from files in public GitHub repositories whose address our search did not give.
"""

import csv
import statistics
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import planner as pl
from planner.models.expert_placement.costs.kv_cache import token_bytes
from planner.models.expert_placement.costs.memory import catalog_model, gpu_weights
from planner.models.expert_placement.costs.sglang_memory import GIB
from planner.models.expert_placement.costs.sglang_settings import server_of
from planner.models.expert_placement.view import View

LOGS = Path(__file__).parents[2] / "data/serving_logs.csv"


class Errors(NamedTuple):
    """The predictions for one log over its values, minus 1; `None` if it lacks the value."""

    log: dict[str, str]
    weights: float | None
    tokens: float | None


def errors() -> list[Errors]:
    """Return the errors for each log."""
    with LOGS.open(encoding="utf-8") as file:
        return [_errors_of(log) for log in csv.DictReader(file)]


def _view(log: dict[str, str]) -> View:
    gpus = int(log["gpus"])
    pool = {"name": "gpus", "gpu": log["gpu"], "nodes": 1, "gpus_per_node": gpus}
    question = {
        "problem": "expert_placement",
        "cluster": {"pools": [pool]},
        "model": {"name": log["model"], "weight_format": log["weight_format"]},
        "workload": {"synthetic": {"skew": 0, "drift": 0}},
        "objective": "load",
        "limits": {"redundant_experts": int(log["redundant"])},
        # This rule selects DeepEP, which keeps the shared expert whole on each GPU.
        "split": "nearest" if log["whole_shared_expert"] == "1" else "even",
    }
    return pl.load(question).view


def _errors_of(log: dict[str, str]) -> Errors:
    view = _view(log)
    degree = int(log["attention_tp"])
    weights = gpu_weights(view, degree)
    weights_error = weights / GIB / float(log["weights_gib"]) - 1 if log["weights_gib"] else None
    if not log["tokens"]:
        return Errors(log, weights_error, None)

    # The log states the layout and the fraction, which the planner would otherwise choose.
    model = catalog_model(view)
    assert model is not None
    server = replace(
        server_of(view),
        weights=weights,
        token_bytes=token_bytes(model, int(log["cached_bytes"]), degree),
        share=float(log["fraction"]),
    )
    return Errors(log, weights_error, (server.tokens_per_cache or 0) / int(log["tokens"]) - 1)


def report(*, quick: bool, repeats: int) -> str:
    """Return the finding, and a row for each log."""
    found = errors()
    weights = [abs(each.weights) for each in found if each.weights is not None]
    tokens = [each.tokens for each in found if each.tokens is not None]
    finding = (
        f"The weights have a median error of {statistics.median(weights):.1%} on {len(weights)} "
        f"logs. SGLang's cached tokens are between {-min(tokens):.1%} too low and "
        f"{max(tokens):.1%} too high on {len(tokens)} logs."
    )

    header = "| engine | model | GPUs | weights | cached tokens | use | source |"
    return "\n".join([finding, "", header, "|---|---|---|--:|--:|---|---|", *map(_row, found)])


def _row(found: Errors) -> str:
    log = found.log
    cells = [
        log["engine"],
        f"{log['model']} in {log['weight_format']}",
        f"{log['gpus']} {log['gpu']}",
        *("" if error is None else f"{error:+.1%}" for error in (found.weights, found.tokens)),
        "fitted" if log["fitted"] == "1" else "test",
        f"[log]({log['source']})" if log["source"] else "",
    ]
    return f"| {' | '.join(cells)} |"
