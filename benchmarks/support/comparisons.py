"""The instances and settings with which `external_tools` runs each tool and topoplan."""

import statistics
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from importlib.metadata import version
from typing import Any

import yaml

import planner as pl
from benchmarks.subjects.fabrics.flow_splitting import netgraph_search
from benchmarks.subjects.scheduling.rcpsp_modes import pyjobshop
from benchmarks.subjects.synchronisation.gossip_rates import mixingmatrix_chain
from benchmarks.subjects.training.heterogeneous_training import (
    amp_error,
    calculon_file,
    calculon_time,
)
from benchmarks.support.driver import DATA, ROOT, Figure
from planner.formats import import_file

SNDLIB = "abilene", "polska", "nobel_us", "germany50"
"""The networks that ship as instances of both flow splitting and gossip rates."""

MEGATRON_SECONDS = {
    "megatron-22B": {"full": 1.42, "seqsel": 1.10},
    "gpt3-175B": {"full": 18.13, "seqsel": 13.75},
    "turing-530B": {"full": 49.05, "seqsel": 37.83},
    "megatron-1T": {"full": 94.42, "seqsel": 71.49},
}
"""Measured iteration times of arXiv 2205.05198, table 5, as Calculon's validation lists them.

`full` recomputes all activations; `seqsel` is sequence parallelism with selective recomputation.
"""


@dataclass(frozen=True)
class Pair:
    """A public instance and the two calls that are timed on it."""

    instance: str
    ours: Callable[[], Figure]
    theirs: Callable[[], Figure]


@dataclass(frozen=True)
class Comparison:
    """One external tool on instances of one problem."""

    tool: str
    quantity: str
    """What the values are; lower is better."""
    settings: str
    pairs: Sequence[Pair]
    """The largest instance comes last."""


def training_time(limit: float) -> Comparison:
    """Compare predictions with Calculon's; `limit`, in seconds, applies only to searches."""
    from calculon import __version__

    system = calculon_file("systems/a100_80g")
    ours = []
    theirs = []
    measured = []
    for name, modes in MEGATRON_SECONDS.items():
        model = calculon_file(f"models/{name}")
        for mode, seconds in modes.items():
            execution = calculon_file(f"validation/seqsel/tab5/{name}_{mode}")
            ours.append(partial(our_iteration_time, model, execution))
            theirs.append(partial(calculon_time, model, system, execution))
            measured.append(seconds)
    pair = Pair(
        f"{len(measured)} Megatron runs, 22B to 1T (arXiv 2205.05198)",
        partial(_mean_error, ours, measured),
        partial(_mean_error, theirs, measured),
    )
    settings = (
        "Both tools predict the iteration times of table 5 of the paper (8 to 512 A100s) from the "
        "model shapes and parallelism degrees in Calculon's `validation/seqsel/tab5`. This is "
        "Calculon's own validation set. topoplan uses its default A100 calibration, which was "
        "fitted to other runs. Notes list the error of each run, by model size, with full and "
        "then selective recomputation."
    )
    return Comparison(f"Calculon {__version__}", "mean error of step time, %", settings, [pair])


def our_iteration_time(model: dict[str, Any], execution: dict[str, Any]) -> Any:
    """Predict the seconds per iteration on DGX A100 nodes of a run in Calculon's format."""
    recompute = {"full": "full", "attn_only": "selective"}[execution["activation_recompute"]]
    choices = {
        "micro_batch": execution["microbatch_size"],
        "interleave": execution["pipeline_interleaving"],
        "sharded_optimizer": execution["optimizer_sharding"],
    }
    cluster = {
        "name": "dgx",
        "nodes": execution["num_procs"] // 8,
        "gpu": "A100-80G",
        "nics": [{"fabric": "ib", "profile": "HDR", "count": 8}],
    }
    data = {
        "problem": "heterogeneous_training",
        "schema_version": 1,
        "name": "Megatron",
        "clusters": [cluster],
        "model": {
            "layers": model["num_blocks"],
            "hidden": model["hidden"],
            "feed_forward": model["feedforward"],
            "heads": model["attn_heads"],
            "sequence": model["seq_size"],
            "vocabulary": 51200,
            "gated": False,
        },
        "training": {
            "global_batch": execution["batch_size"],
            "gradient_bytes": 2,
            "flash_attention": False,
            "sequence_parallel": execution["tensor_par_comm_type"] == "rs_ag",
            "overlap_gradients": execution["data_par_overlap"],
        },
        "search": {**choices, "recompute": recompute},
    }
    stage = {
        "hosts": [{"cluster": "dgx"}],
        "layers": model["num_blocks"] // execution["pipeline_par"],
        "tensor": execution["tensor_par"],
        "recompute": recompute,
    }
    stages = [stage] * execution["pipeline_par"]
    plan = {"kind": "pipeline", "data": execution["data_par"], "stages": stages, **choices}
    return pl.evaluate(data, plan).value


def _mean_error(predictions: Sequence[Callable[[], float]], measured: Sequence[float]) -> Figure:
    errors = [
        100 * (predict() / seconds - 1)
        for predict, seconds in zip(predictions, measured, strict=True)
    ]
    note = ", ".join(f"{error:+.1f}" for error in errors)
    return Figure(round(statistics.fmean(map(abs, errors)), 1), note=note)


def profiled_training_time(limit: float) -> Comparison:
    """Compare predictions with those that AMP published; the limit does not apply."""
    pairs = [
        Pair(
            f"GPT-2 trials on 16 {kind} GPUs (arXiv 2210.07297)",
            partial(amp_error, name, "topoplan"),
            partial(amp_error, name, "AMP"),
        )
        for name, kind in [("homogeneous", "identical"), ("het_cluster", "mixed")]
    ]
    settings = (
        "Every second trial of github.com/DachengLi1/AMP, without those that failed. topoplan "
        "scales AMP's layer profile of micro-batch 1; its time includes reading the files. AMP is "
        "not run: its published predictions are scored."
    )
    return Comparison("AMP", "mean error of step time, %", settings, pairs)


def traffic_engineering(limit: float) -> Comparison:
    """Compare with NetGraph's least restricted traffic-engineering policy."""
    pairs = []
    for name in SNDLIB:
        data = _shipped(f"flow_splitting/sndlib_{name}")
        optimum = pl.solve(data).value
        assert optimum is not None
        search = netgraph_search(data, optimum, "TE_WCMP_UNLIM")
        pairs.append(Pair(f"SNDlib {name}", partial(_solve, data, limit), search))
    settings = (
        "SNDlib's demands on links of equal capacity, in the unit of the demands. NetGraph "
        "simulates the policy `TE_WCMP_UNLIM` and does not claim an optimum. It bisects the "
        "largest supported demand to 0.1 %, starting from our optimum, without a time limit. "
        "Building its scenario is not timed."
    )
    return Comparison(f"NetGraph {version('ngraph')}", "peak link load", settings, pairs)


def fastest_mixing(limit: float) -> Comparison:
    """Compare with mixingmatrix on the problem that it is made for."""
    pairs = []
    for name in SNDLIB:
        data = _shipped(f"gossip_rates/{name}") | {"algorithm": "dimat"}
        instance: Any = pl.load(data)
        theirs = partial(mixingmatrix_chain, instance.view, "auto", limit)
        pairs.append(Pair(f"SNDlib {name}", partial(_solve, data, limit), theirs))
    settings = (
        "The fastest mixing Markov chain on each graph; the value is its second largest "
        "eigenvalue modulus. Each tool uses its default method and tolerance."
    )
    tool = f"mixingmatrix {version('mixingmatrix')}"
    return Comparison(tool, "gossip convergence factor", settings, pairs)


def project_scheduling(limit: float) -> Comparison:
    """Compare with PyJobShop on PSPLIB."""
    pairs = []
    for name in ("j301_1", "j601_1", "j901_1", "j1201_1"):
        data = dict(import_file("psplib", DATA / f"entanglement_scheduling/rcpsp/{name}.sm"))
        theirs = partial(pyjobshop, data, limit=limit)
        pairs.append(Pair(f"PSPLIB {name}", partial(_solve, data, limit), theirs))
    settings = (
        "The first instance of each single-mode set of PSPLIB. Both tools use CP-SAT of OR-Tools "
        f"{version('ortools')} and all cores. A search that ends at the limit varies from run to "
        "run; [rcpsp](rcpsp.md) has more projects and longer limits."
    )
    return Comparison(f"PyJobShop {version('pyjobshop')}", "makespan", settings, pairs)


def _shipped(name: str) -> dict[str, Any]:
    return yaml.safe_load((ROOT / "instances" / f"{name}.yaml").read_text("utf-8"))


def _solve(data: dict[str, Any], limit: float) -> Figure:
    return Figure.of(pl.solve(data, time_limit=limit))


COMPARISONS = (
    training_time,
    profiled_training_time,
    traffic_engineering,
    fastest_mixing,
    project_scheduling,
)
