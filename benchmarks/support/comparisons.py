"""The instances and settings with which `external_tools` runs each tool and topoplan."""

import json
import logging
import re
import statistics
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from importlib.metadata import version
from pathlib import Path
from typing import Any

import yaml

import planner as pl
from benchmarks.subjects.synchronisation.gossip_rates import mixingmatrix_chain
from benchmarks.support.driver import ROOT
from benchmarks.support.timing import Figure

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


def training_time() -> Comparison:
    """Compare predictions with Calculon's."""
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
        f"{len(measured)} Megatron runs, 22B to 1T",
        partial(_mean_error, ours, measured),
        partial(_mean_error, theirs, measured),
    )
    settings = (
        "Both tools predict the iteration times of arXiv 2205.05198, table 5 (8 to 512 A100s), "
        "from the model shapes and parallelism degrees in Calculon's `validation/seqsel/tab5`. "
        "This is Calculon's own validation set. topoplan uses its default A100 calibration, which "
        "was fitted to other runs."
    )
    return Comparison(f"Calculon {__version__}", "mean error of step time, %", settings, [pair])


def calculon_file(name: str) -> dict[str, Any]:
    """Read a JSON file of the Calculon checkout; `name` is its path without the suffix."""
    import calculon

    return json.loads((Path(calculon.__file__).parents[1] / f"{name}.json").read_text("utf-8"))


def calculon_time(model: dict[str, Any], system: dict[str, Any], plan: dict[str, Any]) -> float:
    """Return the seconds per iteration that Calculon predicts from the data of its three files."""
    from calculon import System
    from calculon.llm import Llm

    machine = System(system)
    run = Llm(Llm.Application(model), logging.getLogger("calculon"))
    run.compile(machine, Llm.Execution.from_json(plan))
    run.run(machine)
    return run.get_total_time()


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
    return Figure(statistics.fmean(map(abs, errors)))


def traffic_engineering() -> Comparison:
    """Compare with NetGraph's least restricted traffic-engineering policy."""
    pairs = []
    for name in SNDLIB:
        data = _shipped(f"flow_splitting/sndlib_{name}")
        optimum = pl.solve(data).value
        assert optimum is not None
        search = netgraph_search(data, optimum)
        pairs.append(Pair(f"SNDlib {name}", partial(_solve, data), search))
    settings = (
        "SNDlib's demands on links of equal capacity, in the unit of the demands. NetGraph "
        "simulates the policy `TE_WCMP_UNLIM` and does not claim an optimum. It bisects the "
        "largest supported demand to 0.1 %, starting from our optimum, without a time limit. "
        "Building its scenario is not timed."
    )
    return Comparison(f"NetGraph {version('ngraph')}", "peak link load", settings, pairs)


def netgraph_search(data: dict[str, Any], optimum: float) -> Callable[[], Figure]:
    """Build a NetGraph scenario; return the call that searches for its largest demand multiplier.

    Every link gets the capacity `optimum`, so the peak link load is optimum / multiplier.
    """
    from ngraph.scenario import Scenario

    topology, pairs = data["topology"], data["workload"]["demands"]["pairs"]
    links = [
        {"source": link["a"], "target": link["b"], "capacity": optimum}
        for link in topology["links"]
    ]
    demands = [
        {
            "source": f"^{re.escape(pair['from'])}$",
            "target": f"^{re.escape(pair['to'])}$",
            "volume": float(pair["size"]),
            "flow_policy": "TE_WCMP_UNLIM",
        }
        for pair in pairs
    ]
    step = {"type": "MaximumSupportedDemand", "name": "msd", "demand_set": "default"}
    scenario = {
        "network": {"nodes": {name: {} for name in topology["nodes"]}, "links": links},
        "demands": {"default": demands},
        "workflow": [{**step, "resolution": 1e-3}],
    }
    run = Scenario.from_yaml(yaml.dump(scenario, Dumper=yaml.CSafeDumper))

    def search() -> Figure:
        run.run()
        multiplier = run.results.to_dict()["steps"]["msd"]["data"]["alpha_star"]
        return Figure(optimum / multiplier)

    return search


def fastest_mixing() -> Comparison:
    """Compare with mixingmatrix on the problem that it is made for."""
    pairs = []
    for name in SNDLIB:
        data = _shipped(f"gossip_rates/{name}") | {"algorithm": "dimat"}
        instance: Any = pl.load(data)
        theirs = partial(mixingmatrix_chain, instance.view, "auto", None)
        pairs.append(Pair(f"SNDlib {name}", partial(_solve, data), theirs))
    settings = (
        "The fastest mixing Markov chain on each graph; the value is its second largest "
        "eigenvalue modulus. Each tool uses its default method and tolerance. "
        "[`gossip_rates`](gossip_rates.md) has larger synthetic graphs, under a time limit."
    )
    tool = f"mixingmatrix {version('mixingmatrix')}"
    return Comparison(tool, "gossip convergence factor", settings, pairs)


def _shipped(name: str) -> dict[str, Any]:
    return yaml.safe_load((ROOT / "instances" / f"{name}.yaml").read_text("utf-8"))


def _solve(data: dict[str, Any]) -> Figure:
    return Figure.of(pl.solve(data))


COMPARISONS = training_time, traffic_engineering, fastest_mixing
