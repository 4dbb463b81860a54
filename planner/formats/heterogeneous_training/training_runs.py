"""Calibrate a cluster's constants on measured iteration times, one run per row."""

from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.accounting import note
from planner.formats.format import Format
from planner.formats.heterogeneous_training.run_rows import (
    EXPORT_FLAGS,
    NEEDED,
    NEEDED_WITH_NAME,
    read_runs,
)
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.yaml_writer import InstanceData
from planner.models.base.readable import counted

if TYPE_CHECKING:
    from planner.solvers.heterogeneous_training.calibration.constants import Fit
    from planner.solvers.heterogeneous_training.calibration.measurement import Measurement

KEPT_RUNS = 64
"""The most runs that become `measurements`, so that the file stays readable."""

FORMAT = Format(
    name="training-runs",
    summary=(
        "Measured iteration times as CSV; calibrates a cluster and reports the prediction error."
    ),
    problems=("heterogeneous_training",),
    suffixes=(".csv",),
    read="planner.formats.heterogeneous_training.training_runs:read",
    signature="planner.formats.heterogeneous_training.training_runs:signature",
    options={
        "gpu": "GPU name, if there is no such column (default: A100-80G)",
        "gpus_per_node": "GPUs per node, if there is no such column (default: 8)",
        "bandwidth": (
            "total NIC bandwidth per node, if there is no column `nic_gbps` (default: 800 Gbit/s)"
        ),
        "recompute": "none, selective or full, if there is no such column (default: full)",
        "vocabulary": "vocabulary size, if there is no such column (default: 51200)",
        "gradient_bytes": "bytes per gradient element, if there is no such column (default: 2)",
        **dict.fromkeys(
            ("flash_attention", "sequence_parallel"),
            "whether the runs used it (default: true if there is a column `framework`, "
            "`sharding`, `precision`, `context` or `expert`, else false)",
        ),
        **dict.fromkeys(
            ("sharded_optimizer", "overlap_gradients", "gated"),
            "whether the runs used it, if there is no such column (default: false)",
        ),
    },
)


def measurements(source: Path, options: Options) -> list["Measurement"]:
    """Return the runs of a file; raises `InputError` with the line of each that cannot be."""
    return read_runs(source, options).runs


def signature(sample: Sample) -> Match:
    """Match a table with the model's shape or name, and the parallelism degrees."""
    return Match.of(sample.has_columns(NEEDED) or sample.has_columns(NEEDED_WITH_NAME))


def read(source: Path, options: Options) -> InstanceData:
    """Return the largest run as an instance whose cluster has the fitted constants.

    Every further GPU of the table becomes a cluster without nodes, with constants of its own.
    """
    from planner.solvers.heterogeneous_training.calibration.constants import calibrate

    runs, _, notes = read_runs(source, options)
    fit = calibrate(runs)
    sentences = [*_report(fit, has_groups=len({run.group for run in runs}) > 1), *notes]
    _note_poor_fit(fit)
    by_size = sorted(runs, key=lambda run: -run.instance.view.gpus)
    largest = by_size[0].instance
    clusters: dict[str, dict[str, Any]] = {}
    for run in by_size:
        cluster = run.instance.clusters[0]
        if (gpu := cluster.gpu.name) not in clusters:
            fitted = fit.applied(gpu, cluster.constants(largest.view.training.effective_framework))
            own = run.instance.data()["clusters"][0] | {"gpu": gpu}
            own["calibration"] = {name: _written(name, x) for name, x in fitted if x is not None}
            clusters[gpu] = own | ({"name": gpu, "nodes": 0} if clusters else {})
    if len(clusters) > 1:
        sentences.append("The constants of the other GPUs are in clusters without `nodes`.")
    values: dict[str, Any] = largest.data() | {"clusters": list(clusters.values())}
    # These describe the runs, not the plans to come.
    del values["limits"]
    for name in EXPORT_FLAGS:
        del values["training"][name]
    sharding = by_size[0].plan.effective_sharding
    values["search"] = {"sharding": [sharding]}
    if sharding in ("none", "optimizer"):
        values["search"] = {"sharded_optimizer": sharding == "optimizer"}
    values["measurements"] = _as_measurements(by_size, values)
    return InstanceData(
        values | {"name": source.stem, "source": source.name, "description": " ".join(sentences)},
        header=sentences,
    )


def _as_measurements(runs: list["Measurement"], values: dict[str, Any]) -> list[dict[str, Any]]:
    """Return the runs with the first one's GPU and framework, as the fitted constants see them."""
    from planner.models.heterogeneous_training.input.machines import Calibration
    from planner.models.heterogeneous_training.reporting.measured_on import measured_on

    fitted = {"calibration": Calibration.model_validate(values["clusters"][0]["calibration"])}
    entries = []
    for run in runs[:KEPT_RUNS]:
        cluster = run.instance.clusters[0].model_copy(update=fitted)
        on = measured_on(run.instance.view.with_fields(clusters=(cluster,)), run.plan)
        plan = run.plan.model_dump(mode="json", exclude_defaults=True)
        entry = {"plan": plan, "step_time": f"{run.seconds} s"}
        entries.append((on.systems, entry | {"measured_on": on.model_dump(mode="json")}))
    kept = [entry for systems, entry in entries if systems == entries[0][0]]
    if len(kept) < len(runs):
        note(f"All runs are fitted; `measurements` has the largest {len(kept)} of one system.")
    return kept


def _report(fit: "Fit", *, has_groups: bool) -> list[str]:
    import numpy as np

    sentences = [f"Fitted to {counted(len(fit.errors), 'run')}."]
    for what, errors in (
        ("of the shipped constants", fit.before),
        ("on them", fit.errors),
        (
            f"with each {'model or `group`' if has_groups else 'run'} left out of the fit",
            fit.unseen,
        ),
    ):
        if errors is not None:
            size = np.abs(errors)
            sentences.append(
                f"Error {what}: mean {size.mean():.1%}, median {np.median(size):.1%}, "
                f"worst {size.max():.1%}."
            )
    if not has_groups:
        sentences.append("The error on other models is unknown: all runs use the same model.")
    return sentences


def _note_poor_fit(fit: "Fit") -> None:
    """Warn if the runs are far from the fit, or if only implausible constants fit them."""
    check = "Check the GPU, the recomputation, the batch sizes and the unit of time in the table."
    for what, errors, most in (("fitted", fit.errors, 0.1), ("shipped", fit.before, 0.25)):
        if (mean := abs(errors).mean()) > most:
            note(f"The {what} constants miss the runs by {mean:.0%} on average. {check}")


def _written(name: str, value: str | float) -> str | float:
    """Return a constant with four digits, and with its unit if it has one."""
    from planner.models.descriptions.shipped import SHARES

    if isinstance(value, str):
        return value
    if name.endswith(("time", "launch")) and name not in SHARES:
        return f"{value:.3e} s"
    return f"{value:.3e} B" if name.endswith("size") else float(f"{value:.4g}")
