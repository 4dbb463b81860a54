"""Plans carried out by the programs that they are exported to, on a CPU.

Every figure is measured by a suite of `tests/peers/run`, whose tests must pass.

**Training.** Logits are those of a tiny random model of each type in float32; kernels
that exist only for GPUs are replaced by plain PyTorch. "Default flags" is the same script with the
model's sizes alone; converters such as Megatron Bridge, which also write its settings, were not
run. Collectives are those of one GPU per stage in one step, by default of four micro-batches.
Priced bytes leave out the norms' weights.

**Sharding.** A model of four layers and an embedding trains on two nodes of two
ranks, with three micro-batches per step. Hooks record each collective's group and size; its bytes
are those of a ring, sent by one rank or out of one node. Megatron-FSDP gathers the embedding once
per step, less often than is priced. The weight error is the distance from single-process float32
training after three steps, relative to how far the weights moved.

**Flows.** TCP crosses 4 leaves with 16 hosts in Linux network namespaces, at 20 Mbit/s.
This confirms paths and link loads, not RoCE's congestion control. A plan's time is the fastest of
three runs. ECMP's is the mean of six, with one connection per flow and with as many as NCCL opens
under `nccl-env`. Source ports are chosen from the answers of `ip route get`; HCCL was not run.

**Experts.** Each engine loads the plug-in and rebalances after each of eight recordings
of DeepSeek's routing from `PLANNER_DATA` (29 layers, 256 + 32 experts, 4 nodes). Values are means
over the seven rebalances, each scored on the following recording: predicted from the map with even
splitting, and measured from the engine's dispatch tables. No server ran.

**Gossip.** One process per worker runs the manual's `torch.distributed` function with the
weights for `algorithm: dsgd`, starting from unit vectors. No model was trained. The network is
[GEANT of SNDlib](../../instances/gossip_rates/geant.yaml).

**Quantum networks.** SeQUeNCe runs the exported script, with competing demands and
decoherence. `quantum_simulation` defines plain reservations, and when a demand is served. Metro's
repeaters have one communication qubit, which is too few for any reservation.

## Running it

[Data sets](../data_sets.md#experts) lists the sources of the outside data.

```sh
.venv/bin/python -m benchmarks carried_out --record
```

This runs suites of [`tests/peers/run`](../../CONTRIBUTING.md#tests-against-other-programs). The
first run installs about 10 GB of packages and downloads a model of 270 MB. If a test fails or is
skipped, nothing is written. The page of [`expert_replay`](expert_replay.md#running-it) describes
the recordings of DeepSeek's routing.

- `--quick` runs only sharding and gossip, whose suites are part of CI.
- `PROBLEMS=flow_splitting` runs only that problem's suites and keeps the recorded sections of the
  others. The suites of `flow_splitting` need root, `iproute2`, `frr` and an idle machine.
- `FIGURES=DIR` runs nothing, and reads what `tests/peers/run SUITE --figures DIR/SUITE.json` saved.
  These runs must be of this release, which the page names.

To add a table, give the measured values to the fixture `record_figures` in a peer test. Then list
its suite and columns in `benchmarks/subjects/general/carried_out.py`.
"""

import json
import os
import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.support import pages
from benchmarks.support.driver import ROOT
from benchmarks.support.formatting import Part, findings_first, number, section, table
from planner.results.version import VERSION

PEERS = ROOT / "tests" / "peers"
DEFINITIONS = tomllib.loads((PEERS / "environments.toml").read_text("utf-8"))
IN_CI = "hierarchical_sharding", "gossip_rates"

Figures = list[dict[str, Any]]
"""What the tests of a suite gave to `record_figures`."""

# Each table is given by the headings of its figures' keys.
LOGITS = {"types": "model types", "difference": "largest logit difference from `transformers`"}
LOSS = {
    "tokens": "tokens",
    "transformers": "loss in `transformers`",
    "exported": "with our export",
    "default_flags": "with default flags",
}
LORA = {
    "predicted": "trained parameters, predicted",
    "trained": "counted",
    "planned_tokens": "tokens per step, planned",
    "tokens": "counted",
}
COLLECTIVES = {
    "plan": "plan",
    "priced_calls": "calls, predicted",
    "issued_calls": "made",
    "priced_bytes": "bytes per rank, predicted",
    "issued_bytes": "sent",
    "priced_node_bytes": "bytes between nodes, predicted",
    "issued_node_bytes": "sent",
    "weight_error": "weight error",
}
PACKET_TIMES = {
    "workload": "workload",
    "subflows": "pinned subflows",
    "on_plan": "on their path",
    "predicted": "predicted, s",
    "measured": "measured, s",
    "ecmp": "default ECMP, s",
    "tuned_ecmp": "tuned ECMP, s",
    "tuned_queue_pairs": "its queue pairs",
    "fully_pinned": "fully pinned, s",
}
BALANCE = {
    "dispatch": "dispatch",
    "groups": "expert groups",
    "predicted": "max / mean load, predicted",
    "measured": "measured",
    "eplb": "with the engine's EPLB",
    "moves": "our moves",
    "eplb_moves": "EPLB's moves",
}
ROUNDS = {
    "network": "network",
    "ranks": "ranks",
    "predicted": "rounds, predicted",
    "measured": "measured",
    "metropolis": "with Metropolis weights",
}
DELIVERIES = {
    "case": "network",
    "mode": "mode",
    "admitted": "demands admitted",
    "served": "served",
    "served_by_plain": "served by plain reservations",
    "planned_rate": "ebit/s, predicted",
    "measured_rate": "measured",
    "planned_fidelity": "mean fidelity, predicted",
    "measured_fidelity": "measured",
}
REQUESTS = {
    "ours_predicted": "requests granted, predicted",
    "ours": "measured",
    "paper": "with the allocation of arXiv 2009.12000",
    "even": "with an even allocation",
}


class Check(NamedTuple):
    """A suite of peer tests, and how its figures are shown."""

    suite: str
    caption: str
    """A package's name in braces stands for its pinned version."""
    headings: dict[str, str]
    rows: Callable[[Figures], Figures] = list


class Problem(NamedTuple):
    """A section of the page."""

    title: str
    finding: Callable[[Mapping[str, Figures]], str]
    checks: list[Check]


def worst_logits(figures: Figures) -> Figures:
    """Return one row with the number of model types and their largest difference."""
    # A variant such as llama-3.1 is not another type.
    types = {each["model_type"].partition("-")[0] for each in figures}
    return [{"types": len(types), "difference": max(each["difference"] for each in figures)}]


def _flows_finding(measured: Mapping[str, Figures]) -> str:
    ring = _row(measured["frr"], workload="ring")
    return (
        f"With our routes in FRR, a ring took {ring['measured']} s at best (predicted: "
        f"{ring['predicted']} s), against a mean of {ring['tuned_ecmp']} s with tuned ECMP."
    )


def _training_finding(measured: Mapping[str, Figures]) -> str:
    worst = _row(worst_logits(measured["megatron_logits"] + measured["torchtitan_logits"]))
    return (
        "The models that our exports build in Megatron-Core and TorchTitan have the logits of "
        f"`transformers` to within {worst['difference']}. No step was timed, which needs GPUs."
    )


def _sharding_finding(measured: Mapping[str, Figures]) -> str:
    hybrid, plain = (_row(measured["fsdp2"], plan=plan) for plan in ("HSDP", "ZeRO-3"))
    return (
        f"With HSDP, PyTorch sent {hybrid['issued_node_bytes']} bytes between nodes (predicted: "
        f"{hybrid['priced_node_bytes']}), against {plain['issued_node_bytes']} with plain FSDP."
    )


def _experts_finding(measured: Mapping[str, Figures]) -> str:
    run = _row(measured["vllm_replay"], groups=1)
    return (
        f"With our plug-in in vLLM, the busiest GPU had {run['measured']} times the mean load "
        f"(predicted: {run['predicted']}), against {run['eplb']} with vLLM's EPLB."
    )


def _gossip_finding(measured: Mapping[str, Figures]) -> str:
    run = _row(measured["gossip_loop"])
    return (
        f"PyTorch averaged over {run['network']} in {run['measured']} rounds (predicted: "
        f"{run['predicted']}), against {run['metropolis']} with Metropolis weights."
    )


def _quantum_finding(measured: Mapping[str, Figures]) -> str:
    runs = measured["sequence_plans"]
    served, admitted = (sum(run[key] for run in runs) for key in ("served", "admitted"))
    return f"On {len(runs)} examples, SeQUeNCe served {served} of {admitted} admitted demands."


PROBLEMS = {
    "flow_splitting": Problem(
        "Flows",
        _flows_finding,
        [
            Check("frr", "Routes in FRR and Linux", PACKET_TIMES),
            Check("source_ports", "Probed source ports in Linux", PACKET_TIMES),
        ],
    ),
    "heterogeneous_training": Problem(
        "Training",
        _training_finding,
        [
            Check("megatron_logits", "Megatron-Core {megatron-core}", LOGITS, worst_logits),
            Check("megatron_loss", "SmolLM2-135M-Instruct in Megatron-Core", LOSS),
            Check("torchtitan_logits", "TorchTitan {torchtitan}", LOGITS, worst_logits),
            Check("torchtitan_loss", "SmolLM2-135M-Instruct in TorchTitan", LOSS),
            Check("torchtitan_collectives", "FSDP2's collectives in TorchTitan", COLLECTIVES),
            Check("trl_smollm2", "LoRA on SmolLM2-135M-Instruct in TRL {trl}", LORA),
        ],
    ),
    "hierarchical_sharding": Problem(
        "Sharding",
        _sharding_finding,
        [
            Check("fsdp2", "FSDP2 of PyTorch {torch}", COLLECTIVES),
            Check("megatron_fsdp", "Megatron-FSDP of Megatron-Core {megatron-core}", COLLECTIVES),
        ],
    ),
    "expert_placement": Problem(
        "Experts",
        _experts_finding,
        [
            Check("vllm_replay", "DeepSeek on 32 GPUs in vLLM {vllm}", BALANCE),
            Check("sglang_replay", "DeepSeek on 32 GPUs in SGLang {sglang}", BALANCE),
        ],
    ),
    "gossip_rates": Problem(
        "Gossip",
        _gossip_finding,
        [Check("gossip_loop", "PyTorch {torch}, to a mean squared error of 1e-6", ROUNDS)],
    ),
    "entanglement_scheduling": Problem(
        "Quantum networks",
        _quantum_finding,
        [
            Check("sequence_plans", "Plans in SeQUeNCe {sequence}", DELIVERIES),
            Check("sequence_requests", "1,000 s of random requests to nine routers", REQUESTS),
        ],
    ),
}


def report(*, quick: bool, repeats: int) -> str:
    """Run the suites of the chosen problems; the others keep their recorded sections."""
    del repeats  # Each suite has its own number of runs.
    chosen = os.environ.get("PROBLEMS", ",".join(IN_CI if quick else PROBLEMS)).split(",")
    if unknown := [name for name in chosen if name not in PROBLEMS]:
        raise ValueError(f"no problem {', '.join(unknown)}; there are {', '.join(PROBLEMS)}")

    parts = [
        measured_part(problem) if name in chosen else recorded_part(problem)
        for name, problem in PROBLEMS.items()
    ]
    return findings_first(parts)


def measured_part(problem: Problem) -> Part:
    """Run a problem's suites, and return their finding and tables."""
    measured = {check.suite: measure(check.suite) for check in problem.checks}
    tables = [_table(check, measured[check.suite]) for check in problem.checks]
    return Part(
        f"**{problem.title}.** {problem.finding(measured)}",
        section(problem.title, *tables, f"Measured with topoplan {VERSION}."),
    )


def recorded_part(problem: Problem) -> Part:
    """Return a problem's finding and tables as the recorded page shows them."""
    page = pages.recorded("carried_out")
    (finding,) = re.findall(rf"(?m)^- (\*\*{problem.title}\..*)", page)
    (tables,) = re.findall(rf"(?s)\n## {problem.title}\n\n(.*?)\n\n## ", page)
    return Part(finding, section(problem.title, tables))


def measure(suite: str) -> Figures:
    """Run a suite and return its figures; raises if a test fails or is skipped.

    With `FIGURES`, read them from SUITE.json in that folder instead.
    """
    if saved := os.environ.get("FIGURES"):
        return json.loads(Path(saved, f"{suite}.json").read_text("utf-8"))
    with tempfile.TemporaryDirectory() as folder:
        path = Path(folder) / "figures.json"
        command = [sys.executable, PEERS / "run", suite, "--figures", path, "--", "-n", "0"]
        subprocess.run(command, stdout=sys.stderr, check=True)
        return json.loads(path.read_text("utf-8"))


def _table(check: Check, figures: Figures) -> str:
    """Return a caption and a table, without the columns that no row has."""
    rows = check.rows(figures)
    keys = [key for key in check.headings if any(key in row for row in rows)]
    cells = [[_cell(key, row.get(key, "")) for key in keys] for row in rows]

    caption = check.caption.format_map(_pins(check.suite))
    headings = [check.headings[key] for key in keys]
    return f"{caption} (suite `{check.suite}`):\n\n{table(headings, cells)}"


def _pins(suite: str) -> dict[str, str]:
    environment = DEFINITIONS["environments"][DEFINITIONS["suites"][suite]["environment"]]
    requirements = environment.get("packages", []) + environment.get("without_deps", [])
    return dict(each.split("==") for each in requirements if "==" in each)


def _row(figures: Figures, **values: object) -> dict[str, str]:
    """Return the cells of the only row that has these values."""
    (row,) = (each for each in figures if values.items() <= each.items())
    return {key: _cell(key, value) for key, value in row.items()}


def _cell(key: str, value: Any) -> str:
    if isinstance(value, str):
        return value
    # Counts keep all their digits, which shows where a prediction is exact.
    is_count = key.endswith(("_bytes", "_calls"))
    return number(round(value) if is_count else value)
