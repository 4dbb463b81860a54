"""Plans carried out by the programs that they are exported to, on a CPU.

Every figure is measured by a suite of `tests/peers/run`, whose tests must pass. The first table
covers the six core problems and says what was not run.

Logits are those of a tiny random model of each type in float32, against `transformers`; kernels
that exist only for GPUs are replaced by plain PyTorch. "Default flags" is the same script with the
model's sizes alone; converters such as Megatron Bridge, which also write its settings, were not
run. Collectives are those of one GPU per stage in one step of four micro-batches. Priced bytes
leave out the norms' weights.

For `hierarchical_sharding`, a model of four layers and an embedding trains on two nodes of two
ranks, with three micro-batches per step. Hooks record each collective's group and size; its bytes
are those of a ring, sent by one rank or out of one node. Megatron-FSDP gathers the embedding once
per step, less often than is priced. The weight error is the distance from single-process float32
training after three steps, relative to how far the weights moved.

For `flow_splitting`, TCP crosses 4 leaves with 16 hosts in Linux network namespaces, at 20 Mbit/s.
This confirms paths and link loads, not RoCE's congestion control. A plan's time is the fastest of
three runs. ECMP's is the mean of six, with one connection per flow and with as many as NCCL opens
under `nccl-env`. Source ports are chosen from the answers of `ip route get`; HCCL was not run.

For `expert_placement`, each engine loads the plug-in and rebalances after each of eight recordings
of DeepSeek's routing from `PLANNER_DATA` (29 layers, 256 + 32 experts, 4 nodes). Values are means
over the seven rebalances, each scored on the following recording: predicted from the map with even
splitting, and measured from the engine's dispatch tables. No server ran.

For `gossip_rates`, one process per worker runs the manual's `torch.distributed` function with the
weights for `algorithm: dsgd`, starting from unit vectors. No model was trained.

For `entanglement_scheduling`, SeQUeNCe runs the exported script, with competing demands and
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

- `--quick` runs only the suites of CI.
- `PROBLEMS=flow_splitting` runs only that problem's suites and keeps the recorded figures of the
  others. The suites of `flow_splitting` need root, `iproute2`, `frr` and an idle machine.
- `FIGURES=DIR` runs nothing, and reads what `tests/peers/run SUITE --figures DIR/SUITE.json` saved.

To add a row, give the measured values to the fixture `record_figures` in a peer test. Then write a
function in `benchmarks/subjects/general/carried_out.py` that turns them into a `Row`, and list it
with its suite in `CHECKS`.
"""

import contextlib
import json
import os
import re
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.support import pages
from benchmarks.support.driver import ROOT, table

PEERS = ROOT / "tests" / "peers"
DEFINITIONS = tomllib.loads((PEERS / "environments.toml").read_text("utf-8"))
NOT_RUN = "not run yet"
HEADLINE_PLANS = ("ZeRO-2", "ZeRO-3", "HSDP")
FSDP2_PLANS = ("ZeRO-3", "hpZ", "HSDP")
MEGATRON_FSDP_PLANS = ("ZeRO-3", "HSDP", "outer optimizer")

Figures = list[dict[str, Any]]
"""What the tests of a suite gave to `record_figures`."""


class Row(NamedTuple):
    value: str
    predicted: str
    measured: str
    practice: str = ""
    """What the same program achieves without topoplan, where that was measured."""


class Check(NamedTuple):
    """A suite of peer tests, and the function that turns its figures into rows."""

    program: str
    package: str
    """The pin that gives the program's version; empty for a program of the system."""
    suite: str
    rows: Callable[[Figures], Iterator[Row]]


def logits(figures: Figures) -> Iterator[Row]:
    # A variant such as llama-3.1 is not another type.
    types = {each["model_type"].partition("-")[0] for each in figures}
    largest = max(each["difference"] for each in figures)
    value = f"largest logit difference from `transformers`, {len(types)} model types"
    yield Row(value, "0", f"{largest:.1e}")


def loss(figures: Figures) -> Iterator[Row]:
    (run,) = figures
    value = f"loss of SmolLM2-135M-Instruct on {run['tokens']:,} tokens"
    practice = f"{run['default_flags']:.4f} with default flags" if "default_flags" in run else ""
    yield Row(
        value, f"{run['transformers']:.4f} (`transformers`)", f"{run['exported']:.4f}", practice
    )


def fine_tuning(figures: Figures) -> Iterator[Row]:
    (run,) = figures
    yield Row(
        "LoRA on SmolLM2-135M-Instruct: trained parameters; tokens per step",
        f"{run['predicted']:,}; {run['planned_tokens']}",
        f"{run['trained']:,}; {run['tokens']}",
    )


def collectives(figures: Figures) -> Iterator[Row]:
    listed = partial(_listed, figures, HEADLINE_PLANS)
    plans = " / ".join(HEADLINE_PLANS)
    yield Row(f"FSDP2's collectives, {plans}", listed("priced_calls"), listed("issued_calls"))
    yield Row("kB that they send", listed("priced_bytes", 1e3), listed("issued_bytes", 1e3))


def sharded_traffic(plans: tuple[str, ...], figures: Figures) -> Iterator[Row]:
    listed = partial(_listed, figures, plans)
    yield Row(f"collectives, {' / '.join(plans)}", listed("priced_calls"), listed("issued_calls"))
    yield Row(
        "kB that they send between nodes",
        listed("priced_node_bytes", 1e3),
        listed("issued_node_bytes", 1e3),
        f"{_listed(figures, ('ZeRO-3',), 'issued_node_bytes', 1e3)} with plain FSDP",
    )


def packet_times(figures: Figures) -> Iterator[Row]:
    for run in figures:
        value = (
            f"{run['workload']}: {run['on_plan']} of {run['subflows']} paths as planned; seconds"
        )
        practice = ""
        if "ecmp" in run:
            tuned = f"{run['tuned_ecmp']:.2f} with {run['tuned_queue_pairs']} queue pairs"
            practice = f"{run['ecmp']:.2f} with ECMP, {tuned}"
        if "fully_pinned" in run:
            practice += f", {run['fully_pinned']:.2f} fully pinned"
        yield Row(value, f"{run['predicted']:.2f}", f"{run['measured']:.2f}", practice)


def expert_balance(figures: Figures) -> Iterator[Row]:
    # The first dispatch rule is the one that the plug-in plans for.
    for run in (each for each in figures if each["dispatch"] == figures[0]["dispatch"]):
        groups = "groups on nodes" if run["groups"] > 1 else "no groups"
        yield Row(
            f"max/mean load in the next window, DeepSeek on 32 GPUs, {groups}",
            f"{run['predicted']:.3f}",
            f"{run['measured']:.3f} with {run['moves']:,.0f} moves",
            f"{run['eplb']:.3f} with {run['eplb_moves']:,.0f} moves by its EPLB",
        )


def gossip_rounds(figures: Figures) -> Iterator[Row]:
    for run in figures:
        yield Row(
            f"rounds to a mean squared error of 1e-6, {run['network']} on {run['ranks']} ranks",
            str(run["predicted"]),
            str(run["measured"]),
            f"{run['metropolis']} with Metropolis weights",
        )


def delivered_pairs(figures: Figures) -> Iterator[Row]:
    for run in figures:
        yield Row(
            f"{run['case']}, {run['mode']}: demands served; pairs per second; mean fidelity",
            f"{run['admitted']}; {run['planned_rate']:.1f}; {run['planned_fidelity']:.3f}",
            f"{run['served']}; {run['measured_rate']:.1f}; {run['measured_fidelity']:.3f}",
            f"{run['served_by_plain']} served by plain reservations",
        )


def granted_requests(figures: Figures) -> Iterator[Row]:
    (run,) = figures
    value = "random requests granted in 1,000 s, nine routers with 450 memories"
    practice = f"{run['paper']:.0f} with the allocation of arXiv 2009.12000, {run['even']:.0f} even"
    yield Row(value, f"{run['ours_predicted']:.0f}", f"{run['ours']:.0f}", practice)


def _listed(figures: Figures, plans: tuple[str, ...], key: str, unit: float = 1) -> str:
    by_plan = {each["plan"]: each for each in figures}
    return " / ".join(f"{by_plan[plan][key] / unit:.0f}" for plan in plans)


megatron = partial(Check, "Megatron-Core", "megatron-core")
torchtitan = partial(Check, "TorchTitan", "torchtitan")

CHECKS: dict[str, list[Check]] = {
    "heterogeneous_training": [
        megatron("megatron_logits", logits),
        megatron("megatron_loss", loss),
        torchtitan("torchtitan_logits", logits),
        torchtitan("torchtitan_loss", loss),
        torchtitan("torchtitan_collectives", collectives),
        Check("TRL", "trl", "trl_smollm2", fine_tuning),
    ],
    "hierarchical_sharding": [
        Check("PyTorch FSDP2", "torch", "fsdp2", partial(sharded_traffic, FSDP2_PLANS)),
        megatron("megatron_fsdp", partial(sharded_traffic, MEGATRON_FSDP_PLANS)),
    ],
    "flow_splitting": [
        Check("FRR and Linux", "", "frr", packet_times),
        Check("Linux, probed source ports", "", "source_ports", packet_times),
    ],
    "expert_placement": [
        Check("vLLM", "vllm", "vllm_replay", expert_balance),
        Check("SGLang", "sglang", "sglang_replay", expert_balance),
    ],
    "gossip_rates": [Check("PyTorch over gloo", "torch", "gossip_loop", gossip_rounds)],
    "entanglement_scheduling": [
        Check("SeQUeNCe", "sequence", "sequence_plans", delivered_pairs),
        Check("SeQUeNCe", "sequence", "sequence_requests", granted_requests),
    ],
}
UNMEASURED = {"heterogeneous_training": Row("step time", "", "not run: needs GPUs")}


def report(*, quick: bool, repeats: int) -> str:
    """Run the suites, or with `quick` those of CI; `repeats` is ignored.

    With `PROBLEMS`, only the suites of these problems run, and the others keep their figures.
    """
    chosen = os.environ.get("PROBLEMS", ",".join(CHECKS)).split(",")
    if unknown := [problem for problem in chosen if problem not in CHECKS]:
        raise ValueError(f"no problem {', '.join(unknown)}; there are {', '.join(CHECKS)}")
    suites = [check.suite for problem in chosen for check in CHECKS[problem]]
    if quick:
        suites = [suite for suite in suites if DEFINITIONS["suites"][suite].get("ci")]
    known = {check.suite for checks in CHECKS.values() for check in checks}
    earlier = recorded() if "PROBLEMS" in os.environ else {}
    kept = {suite: figures for suite, figures in earlier.items() if suite in known}
    return tabulate(kept | {suite: measure(suite) for suite in dict.fromkeys(suites)})


def recorded() -> dict[str, Figures]:
    """Return each suite's figures as the results page shows them."""
    page = pages.recorded("carried_out")
    figures = {}
    for suite, text in re.findall(r"## (\w+)\n\n((?:\|.*\n)+)", page):
        keys, _, *rows = ([x.strip() for x in row.split("|")[1:-1]] for row in text.splitlines())
        figures[suite] = [
            {key.replace(" ", "_"): _value(x) for key, x in zip(keys, row, strict=True) if x}
            for row in rows
        ]
    return figures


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


def tabulate(measured: dict[str, Figures]) -> str:
    """Return the summary table, then all figures of each suite."""
    lines = []
    for problem, checks in CHECKS.items():
        rows = [
            (f"{check.program} {_version(check)}" if check.package else check.program, *row)
            for check in checks
            if check.suite in measured
            for row in check.rows(measured[check.suite])
        ]
        if problem in UNMEASURED:
            rows.append(("", *UNMEASURED[problem]))
        first, *others = rows or [(NOT_RUN, *Row("", "", ""))]
        lines += [(f"`{problem}`", *first), *(("", *row) for row in others)]
    columns = "problem", "carried out by", "value", "predicted", "measured", "current practice"
    details = [f"### {suite}\n\n{_details(figures)}" for suite, figures in measured.items()]
    return "\n\n".join([table(columns, lines), *details])


def _version(check: Check) -> str:
    environment = DEFINITIONS["environments"][DEFINITIONS["suites"][check.suite]["environment"]]
    requirements = environment.get("packages", []) + environment.get("without_deps", [])
    pins = dict(each.split("==") for each in requirements if "==" in each)
    return pins[check.package]


def _details(figures: Figures) -> str:
    keys = list(dict.fromkeys(key for each in figures for key in each))
    rows = [[_cell(each.get(key, "")) for key in keys] for each in figures]
    return table([key.replace("_", " ") for key in keys], rows)


def _value(cell: str) -> object:
    with contextlib.suppress(ValueError):
        return json.loads(cell)
    return cell


def _cell(value: object) -> str:
    return f"{value:.7g}" if isinstance(value, float) else str(value)
