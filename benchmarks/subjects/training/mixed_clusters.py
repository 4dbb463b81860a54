"""Predictions for mixed GPUs and mixed NICs, against published runs.

Every time is predicted from the descriptions of model and cluster, with the shipped constants. No
kernel constant is fitted to these runs. An error is |predicted / measured - 1|.

**Hetu** (arXiv 2504.20490) trained a Llama of 32B parameters with 64 sequences of 4,096 tokens.
Hetu's time is from the paper's appendix, and Megatron-LM's from a third party's summary. We could
not read the tables of layouts and NICs, so we assume HDR InfiniBand and compare their best plans
with ours. Our uneven plan is the default solve, and our even one is `--method uniform`.

**AMP** (arXiv 2210.07297) timed layouts of GPT-2 in DeepSpeed, with software of 2022. We use all
of its trials that ran to the end, and assume that stages fill the nodes in order and do not
recompute. AMP is not run: its published predictions, which use measured layer times, are scored. A
tool's choice is the trial that it predicts to be fastest. Given AMP's layer times at micro-batch 1
in place of the descriptions, topoplan 0.5.0 had larger errors than AMP on half of the trials: 46 %
and 51 %.

**Holmes** (arXiv 2312.03549) trained a GPT of 30 layers on 32 and 64 A100s. The figures are from a
third party's summary; we did not read the paper's tables. Batch, layout and line rates are assumed.
Its figure 6 (in CodexDive/Holmes) has a larger model on four nodes with InfiniBand and four with
RoCE; we read the ratios off its bars. We take Megatron-LM to send everything over Ethernet there,
with Holmes's layout.

## Running it

This reads `mixed_runs` and `heterogeneous_training/amp` in `PLANNER_DATA`.
[Data sets](../data_sets.md#training) lists the sources of the outside data.
"""

import csv
import json
from typing import Any, NamedTuple

import numpy as np
from scipy.stats import spearmanr

import planner as pl
from benchmarks.support.driver import DATA
from benchmarks.support.formatting import Part, findings_first, number, percent, section, table
from benchmarks.support.training_ranges import FURTHER_MIXED_RUNS, MIXED_RUNS, Miss, published_runs

HETU_SECONDS = 6.05
MEGATRON_SECONDS = 10.45
AMP_CLUSTERS = {
    "12 V100 and 4 T4": ("amp/mixed", "het_cluster"),
    "16 T4": ("amp/t4", "homogeneous"),
}
"""The group of each cluster's runs, and the stem of the files with AMP's predictions."""
HOLMES_NETWORKS = {"roce": "RoCE", "tcp": "Ethernet"}


class Accuracy(NamedTuple):
    """How well one tool predicts the trials on one cluster."""

    mean_error: float
    median_ratio: float
    """Predicted / measured time."""
    rank_correlation: float
    regret: float
    """The share by which the trial predicted to be fastest ran longer than the fastest."""

    @classmethod
    def of(cls, predicted: np.ndarray, measured: np.ndarray) -> "Accuracy":
        return cls(
            mean_error=np.abs(predicted / measured - 1).mean(),
            median_ratio=np.median(predicted / measured),
            rank_correlation=spearmanr(predicted, measured).statistic,
            regret=measured[predicted.argmin()] / measured.min() - 1,
        )

    def cells(self) -> tuple[str, ...]:
        return (
            percent(self.mean_error),
            number(self.median_ratio),
            number(self.rank_correlation),
            percent(self.regret),
        )


def report(*, quick: bool, repeats: int) -> str:
    """Return a finding and a table for each paper."""
    del quick, repeats  # Nothing is timed, and all of it takes seconds.
    runs = published_runs(MIXED_RUNS) + published_runs(FURTHER_MIXED_RUNS)
    return findings_first([_hetu(), _amp(runs), _holmes(runs)])


def hetu_instance(nic_count: int) -> dict[str, Any]:
    """Return Hetu's job, with the model of `llama_baseline.sh` in PKU-DAIR/Hetu."""
    nics = [{"fabric": "ib", "profile": "HDR", "count": nic_count}]
    pools = [
        {"name": "h20", "gpu": "H20-96G", "nodes": 4, "nics": nics},
        {"name": "h800", "gpu": "H800-80G", "nodes": 2, "nics": nics},
    ]
    model = {
        "kind": "transformer",
        "layers": 60,
        "hidden": 6656,
        "heads": 64,
        "feed_forward": 17920,
        "gated": True,
        "vocabulary": 32000,
        "tied": False,
    }
    return {
        "problem": "heterogeneous_training",
        "schema_version": 2,
        "cluster": {"pools": pools},
        "model": model,
        "job": {"sequence": 4096, "global_batch": 64},
    }


def _hetu() -> Part:
    instances = hetu_instance(nic_count=8), hetu_instance(nic_count=2)
    uneven, even, one_pool = (
        [number(pl.solve(each, method).value) for each in instances]
        for method in ("auto", "uniform", "single_cluster")
    )

    finding = (
        f"On 16 H800 and 32 H20, Hetu's uneven plan took {HETU_SECONDS} s per step, and "
        f"Megatron-LM's even one {MEGATRON_SECONDS} s. For our best plans of these kinds, we "
        f"predict {uneven[0]} and {even[0]} s. The layouts may differ, and the NICs are assumed."
    )
    columns = "plan", "published, s", "predicted with 8 NICs per node, s", "with 2 NICs, s"
    rows = [
        ("uneven (Hetu)", str(HETU_SECONDS), *uneven),
        ("even (Megatron-LM)", str(MEGATRON_SECONDS), *even),
        ("the best pool alone", "", *one_pool),
    ]
    return Part(finding, section("Hetu", table(columns, rows)))


def _amp(runs: list[Miss]) -> Part:
    findings = []
    rows = []
    for cluster, (group, stem) in AMP_CLUSTERS.items():
        trials = _amp_trials(f"{stem}_calibration.csv") + _amp_trials(f"{stem}_other_half.csv")
        measured = np.array([float(row["measured_s"]) for row in trials])
        published = np.array([float(row["amp_predicted_s"]) for row in trials])

        described = [run for run in runs if run.group == group]
        if not np.allclose([run.seconds for run in described], measured):
            raise ValueError(f"the files {stem}_*.csv and the group {group} hold different trials")
        predicted = np.array([run.iteration.time for run in described])

        ours, theirs = Accuracy.of(predicted, measured), Accuracy.of(published, measured)
        rows.append((cluster, str(len(trials)), "topoplan", *ours.cells()))
        rows.append(("", "", "AMP", *theirs.cells()))
        findings.append(
            f"Of AMP's {len(trials)} trials on {cluster}, {(predicted < measured).sum()} took "
            "longer than we predict. Our mean error is "
            f"{percent(ours.mean_error)}, and AMP's {percent(theirs.mean_error)}. Our choice is "
            f"{percent(ours.regret)} behind their fastest, and AMP's {percent(theirs.regret)}."
        )

    columns = (
        *("cluster", "trials", "tool", "mean error", "median of predicted / measured"),
        *("Spearman's coefficient", "choice behind the fastest"),
    )
    return Part(" ".join(findings), section("AMP", table(columns, rows)))


def _amp_trials(file: str) -> list[dict[str, str]]:
    lines = (DATA / "heterogeneous_training/amp" / file).read_text("utf-8").splitlines()
    return [row for row in csv.DictReader(lines) if row["measured_s"] != "inf"]


def _holmes(runs: list[Miss]) -> Part:
    findings = []
    rows = []
    for nodes in (4, 8):
        group = [run for run in runs if run.group == f"holmes/{nodes}-nodes"]
        by_network = {run.iteration.view.clusters[0].name: run for run in group}
        infiniband = by_network["ib"]

        published, predicted = {}, {}
        for network, name in HOLMES_NETWORKS.items():
            run = by_network[network]
            published[name] = number(run.seconds / infiniband.seconds)
            predicted[name] = number(run.iteration.time / infiniband.iteration.time)
            rows.append((name, str(nodes), published[name], predicted[name]))
        findings.append(
            f"In Holmes's runs on {nodes} nodes, RoCE and Ethernet took {published['RoCE']} and "
            f"{published['Ethernet']} times as long as InfiniBand; we predict {predicted['RoCE']} "
            f"and {predicted['Ethernet']}."
        )

    finding = " ".join([*findings, "The figures are second-hand, and the settings assumed."])
    columns = "network", "nodes", "published time / InfiniBand's", "predicted time / InfiniBand's"
    both_fabrics = (
        "Across InfiniBand and RoCE, Holmes ran about 1.4 times as fast as Megatron-LM, but only "
        "about 1.1 times as fast as Megatron-LLaMA. We predict that RDMA within each pool is "
        f"{number(_gain_of_rdma())} times as fast as sending everything over Ethernet."
    )
    return Part(finding, section("Holmes", table(columns, rows), both_fabrics))


def _gain_of_rdma() -> float:
    runs = map(json.loads, MIXED_RUNS.read_text("utf-8").splitlines())
    (run,) = (each for each in runs if each["group"] == "holmes/ib-and-roce")
    with_rdma = pl.evaluate(run["instance"], run["plan"]).value

    for pool in run["instance"]["cluster"]["pools"]:
        pool["nics"] = [nic for nic in pool["nics"] if nic["protocol"] == "tcp"]
    return pl.evaluate(run["instance"], run["plan"]).value / with_rdma
