"""Measured iteration times, one run per row, turned into a cluster with fitted constants."""

import math
import re
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.source import Source, whole_cell
from planner.formats.yaml_writer import InstanceData
from planner.models.base.errors import InputError
from planner.models.base.quantities import LINK_RATE

if TYPE_CHECKING:
    from planner.solvers.heterogeneous_training.calibration import Measurement

FORMAT = Format(
    name="training-runs",
    summary="CSV of measured iteration times: fits a cluster's constants and reports their error.",
    problems=("heterogeneous_training",),
    suffixes=(".csv",),
    read="planner.formats.heterogeneous_training.training_runs:read",
    options={
        "gpu": "name of the GPU (default A100-80G)",
        "gpus_per_node": "GPUs of a node (default 8)",
        "bandwidth": "of all network cards of a node together (default 800 Gbit/s)",
        "recompute": "none, selective or full, where no column says it (default full)",
        "vocabulary": "where no column says it (default 51200)",
        "gradient_bytes": "bytes of a gradient (default 2)",
        **dict.fromkeys(
            (
                "flash_attention",
                "sequence_parallel",
                "sharded_optimizer",
                "overlap_gradients",
                "gated",
            ),
            "whether the runs had it (default false)",
        ),
    },
)

_NEEDED = {
    "layers": ("num_layers",),
    "hidden": ("hidden_size",),
    "heads": ("attention_heads", "num_attention_heads"),
    "sequence": ("sequence_length", "seq_length"),
    "global_batch": ("global_batch_size", "gbs"),
    "micro_batch": ("micro_batch_size", "mbs"),
    "tensor": ("tensor_parallelism", "tp"),
    "pipeline": ("pipeline_parallelism", "pp"),
    "data": ("data_parallelism", "dp"),
}
_COUNTS = {
    **_NEEDED,
    "interleave": ("vpp",),
    "vocabulary": ("vocab_size",),
    "feed_forward": ("ffn_hidden_size",),
    "key_value_heads": ("num_query_groups",),
}
_TIMES = {"iteration_time_s": 1.0, "iteration_time_ms": 1e-3}
_SHAPE = "layers", "hidden", "heads", "sequence", "vocabulary", "feed_forward", "key_value_heads"


def measurements(source: Path, options: Options) -> list["Measurement"]:
    """Return the runs of a file; raises `InputError` with the line of each that cannot be."""
    file, found = Source(source), []
    table = file.table(
        {**_COUNTS, **dict.fromkeys((*_TIMES, "recompute"), ())},
        needed=_NEEDED,
        numbers=(*_COUNTS, *_TIMES),
    )
    column = next((name for name in _TIMES if name in table.columns), None)
    if column is None or not table.rows:
        file.stop(
            "import-syntax",
            "there are no measured times",
            "Give them in a column `iteration_time_s` or `iteration_time_ms`.",
        )
    for line, cells in table.records():
        counts = {
            name: whole_cell(cells[name]) or 0
            for name in _COUNTS
            if name in _NEEDED or cells.get(name)
        }
        is_number = re.fullmatch(r"\d*\.?\d+([eE][+-]?0?\d)?", cells[column])
        seconds = float(cells[column]) * _TIMES[column] if is_number else 0.0
        if bad := [name for name, value in {**counts, column: seconds}.items() if not value]:
            file.fault(
                "import-syntax",
                f"`{bad[0]}` is `{cells[bad[0]]}`",
                "Write a bare number above zero; leave out runs that failed.",
                line=line,
            )
        elif isinstance(run := _run(counts, cells.get("recompute", ""), seconds, options), str):
            file.fault("import-syntax", run, "Mend the row, or the options.", line=line)
        else:
            found.append(run)
    file.stop_if_faulty()
    return found


def _run(
    row: dict[str, int], recompute: str, seconds: float, options: Options
) -> "Measurement | str":
    """Return a row as instance and plan, or what is wrong with it."""
    from planner.loading.load import load_instance
    from planner.models.heterogeneous_training import Instance
    from planner.models.heterogeneous_training.fields import RECOMPUTE
    from planner.models.heterogeneous_training.plan import Host, PipelinePlan, Stage
    from planner.solvers.heterogeneous_training.calibration import Measurement

    width, count = options.whole("gpus_per_node", 8, least=1, most=1024), row["pipeline"]
    rate = options.quantity("bandwidth", LINK_RATE, "800 Gbit/s")
    values: dict[str, Any] = {
        "problem": "heterogeneous_training",
        "schema_version": 1,
        "name": "measured",
        "clusters": [
            {
                "name": "measured",
                "nodes": math.ceil(row["tensor"] * count * row["data"] / width),
                "gpus_per_node": width,
                "gpu": options.text("gpu", "A100-80G"),
                "nics": [{"fabric": "ib", "protocol": "ib", "bandwidth": f"{rate} B/s"}],
            }
        ],
        "model": {
            "vocabulary": options.whole("vocabulary", 51200, least=1, most=10**7),
            "gated": options.flag("gated"),
            **{name: row[name] for name in _SHAPE if name in row},
        },
        "training": {
            "global_batch": row["global_batch"],
            "gradient_bytes": options.positive("gradient_bytes", 2),
            **{
                name: options.flag(name)
                for name in ("flash_attention", "sequence_parallel", "overlap_gradients")
            },
        },
        "search": {
            "recompute": recompute.lower() or options.choice("recompute", RECOMPUTE, "full"),
            "sharded_optimizer": options.flag("sharded_optimizer"),
            **{name: row.get(name, 1) for name in ("micro_batch", "interleave")},
        },
    }
    try:
        instance = load_instance(values)
    except InputError as error:
        return f"{error.findings[0].path}: {error.findings[0].message}"
    assert isinstance(instance, Instance)
    view, chunks = instance.view, row.get("interleave", 1)
    if why := view.indivisible(row["data"], row["micro_batch"], chunks, count):
        return why
    stages = tuple(
        Stage(
            hosts=(Host(cluster="measured"),),
            layers=(view.layers + count - 1 - at) // count,
            tensor=row["tensor"],
            recompute=view.recomputes[0],
        )
        for at in range(count)
    )
    plan = PipelinePlan(
        data=row["data"],
        micro_batch=row["micro_batch"],
        interleave=chunks,
        sharded_optimizer=view.shardings[0],
        stages=stages,
    )
    return view.cannot_run(0, row["tensor"], plan.micro_batch) or Measurement(
        instance, plan, seconds
    )


def read(source: Path, options: Options) -> InstanceData:
    """Return the largest run as an instance whose cluster has the fitted constants."""
    import numpy as np

    from planner.solvers.heterogeneous_training.calibration import calibrate

    runs = measurements(source, options)
    fit = calibrate(runs)
    told = [f"Fitted to {len(runs)} runs."]
    for what, errors in (
        ("on them", fit.errors),
        ("with each model left out of the fit", fit.unseen),
    ):
        if errors is None:
            told.append("The error on other models is unknown: all runs are of one.")
        else:
            size = np.abs(errors)
            told.append(
                f"Error {what}: mean {size.mean():.1%}, median {np.median(size):.1%}, "
                f"worst {size.max():.1%}."
            )
    values = max(runs, key=lambda run: run.instance.view.gpus).instance.data()
    values["search"] = {"sharded_optimizer": options.flag("sharded_optimizer")}
    values["clusters"][0]["gpu"] = options.text("gpu", "A100-80G")
    values["clusters"][0]["calibration"] = {
        name: f"{x:.3e} s" if name.endswith(("time", "launch")) else float(f"{x:.4g}")
        for name, x in fit.constants.items()
    }
    return InstanceData(
        values | {"name": source.stem, "source": source.name, "description": " ".join(told)},
        header=told,
    )
