"""Solve times of questions of real size, and of about a tenth of that size.

The [questions](../subjects/general/real_size.py) are our own. Routes are for one ring all-reduce on
8 spines, and the experts' loads, the gossip graphs and the quantum demands are random.

Each row is one run of `planner solve` or `planner train` with default settings, in a new process
with cached bytecode. CPU time and peak memory are sampled every 50 ms, and include workers. The
other times are wall-clock seconds from the start of the process: until the progress first reports
the final value ("found"), until the plan is printed, and until the command ends after its advice.
"Baselines" is the share of the time until printing that follows the search and its verification;
it includes remarks. The gap is that to the result's bound, which may hold for a class of plans.

## Running it

`--quick` runs only the small sizes. `PROBLEMS` selects rows by the first word of their names, such
as `experts,sharding`. `CHECKOUT` names another checkout whose commands run instead, in this
environment.
"""

import itertools
import json
import math
import os
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.support.command import Finished, run_command
from benchmarks.support.driver import ROOT
from benchmarks.support.formatting import number, percent, table
from benchmarks.support.hashing import cluster
from benchmarks.support.metro import HARDWARE

COLUMNS = "question", "found, s", "printed, s", "ended, s", "CPU s", "peak MB", "baselines", "gap"


class Question(NamedTuple):
    """An instance for `solve`, or the arguments of another subcommand."""

    name: str
    data: dict[str, Any] | None
    arguments: str = "solve"

    @property
    def problem(self) -> str:
        """The first word of the name."""
        return self.name.partition(":")[0]


def is_selected(problem: str) -> bool:
    """Return whether `PROBLEMS` is unset or lists this word."""
    selected = os.environ.get("PROBLEMS")
    return not selected or problem in selected.split(",")


def report(*, quick: bool, repeats: int) -> str:
    """Return one row for each question and size."""
    checkout = Path(os.environ.get("CHECKOUT", ROOT)).resolve()

    def run(question: Question) -> Finished:
        arguments = [*question.arguments.split(), "--progress", "json"]
        return run_command(arguments, question.data, checkout)

    measured: dict[str, Finished] = {}
    for small, real in questions():
        if not is_selected(small.problem):
            continue
        if repeats and not quick:
            run(small)  # Writes the bytecode.
        sizes = (small,) if quick else (small, real)
        measured |= {each.name: run(each) for each in sizes}

    seconds = [each.wall_seconds for each in measured.values()]
    peak_bytes = max(each.peak_bytes for each in measured.values())
    finding = (
        f"These {len(measured)} commands take {number(min(seconds))} to {number(max(seconds))} s "
        f"from start to end, and at most {number(peak_bytes / 1e6)} MB of memory."
    )
    rows = [(name, *cells(finished)) for name, finished in measured.items()]
    return f"{finding}\n\n{table(COLUMNS, rows)}"


def cells(finished: Finished) -> tuple[str, ...]:
    """Return a command's measurements; those that its progress does not show are empty."""
    value = finished.result.value
    printed = finished.stdout[0].seconds
    found = share = ""
    for line in finished.stderr:
        if not line.text.startswith("{"):
            continue
        state = json.loads(line.text)
        if not found and state["objective"] and math.isclose(state["objective"], value):
            found = number(line.seconds)
        if state["phase"] == "baselines":
            share = percent(1 - line.seconds / printed)

    gap = finished.result.gap
    return (
        found,
        number(printed),
        number(finished.wall_seconds),
        number(finished.cpu_seconds),
        number(finished.peak_bytes / 1e6),
        share,
        "no bound" if gap is None else percent(gap),
    )


def questions() -> Iterator[tuple[Question, Question]]:
    """Yield each question at its small and its real size."""
    yield _routes(128), _routes(1280)
    yield (
        _training("llama-3.1-405b", "H100:512,A100-80G:256", batch=256, sequence=8192),
        _training("llama-3.1-405b", "H100:4096,A100-80G:2048", batch=2048, sequence=8192),
    )
    yield (
        _training("deepseek-v3", "H100:128,H200:64,A100-80G:64", batch=512, sequence=4096),
        _training("deepseek-v3", "H100:1024,H200:512,A100-80G:512", batch=4096, sequence=4096),
    )
    yield _sharding(960), _sharding(9408)
    for gpus in (64, 320):
        yield _experts(6, gpus), _experts(58, gpus)
    yield _gossip(40), _gossip(400)
    yield _quantum(20), _quantum(200)


def _routes(nodes: int) -> Question:
    ring = {"operation": "all_reduce", "size": "16 GB"}
    data = {
        "problem": "flow_splitting",
        "cluster": cluster(nodes, leaves=nodes // 4, spines=8, failed_links=[["leaf2", "spine0"]]),
        "workload": {"collective": ring, "routes": "per_target_or_ecmp"},
    }
    return Question(f"routes: {8 * nodes:,} GPUs with a failed link", data)


def _training(model: str, gpus: str, *, batch: int, sequence: int) -> Question:
    arguments = f"train {model} --gpus {gpus} --batch {batch} --sequence {sequence}"
    return Question(f"training: {model} on {gpus}", None, arguments)


def _sharding(nodes: int) -> Question:
    data = {
        "problem": "hierarchical_sharding",
        "cluster": {"base": "frontier", "nodes": nodes},
        "model": "llama-3-70b",
        "job": {"sequence": 4096, "global_batch": 8 * nodes},
    }
    return Question(f"sharding: llama-3-70b on {nodes:,} nodes of Frontier", data)


def _experts(layers: int, gpus: int) -> Question:
    dense_layers = 3
    data = {
        "problem": "expert_placement",
        "model": {"base": "deepseek-v3", "layers": dense_layers + layers},
        "cluster": {"base": "dgx_h100", "nodes": gpus // 8},
        "job": {"parameter_bytes": 1},
        "limits": {"redundant_experts": 64},
        "workload": {"tokens_per_pass": 65536, "synthetic": {"skew": 0.7, "drift": 0.2}},
    }
    return Question(f"experts: {layers} layers of 256 on {gpus} GPUs", data)


def _gossip(workers: int) -> Question:
    """Return a ring with random chords, which leave no symmetry to exploit."""
    rng = random.Random(0)
    pairs = {*itertools.pairwise(range(workers)), (0, workers - 1)}
    while len(pairs) < 2 * workers:
        a, b = sorted(rng.sample(range(workers), 2))
        pairs.add((a, b))
    edges = [
        {"a": f"w{a}", "b": f"w{b}", "latency": f"{rng.randint(1, 10)} ms"}
        for a, b in sorted(pairs)
    ]
    data = {
        "problem": "gossip_rates",
        "algorithm": "a2cid2",
        "message_size": "47 MB",
        "budget": {"node": 1},
        "topology": {"kind": "graph", "bandwidth": "10 Gbit/s", "edges": edges},
    }
    return Question(f"gossip: {workers} workers with {len(edges)} links", data)


def _quantum(demands: int) -> Question:
    """Return random demands between the laboratories on a ring of five repeaters."""
    rng = random.Random(0)
    laboratories = [f"lab{index}" for index in range(max(10, demands // 5))]
    links = [[f"r{index}", f"r{(index + 1) % 5}"] for index in range(5)]
    links += [[name, f"r{index % 5}"] for index, name in enumerate(laboratories)]
    listed = [
        {"from": a, "to": b, "min_fidelity": 0.7, "rate": f"{rng.randint(1, 4)} Hz"}
        for a, b in rng.sample(list(itertools.combinations(laboratories, 2)), demands)
    ]
    data = {
        "problem": "entanglement_scheduling",
        "topology": {"length": "5 km", "links": links},
        "hardware": HARDWARE,
        "workload": {"demands": listed},
    }
    return Question(f"quantum: {demands} demands of {len(laboratories)} laboratories", data)
