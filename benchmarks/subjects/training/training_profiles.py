"""Training from measured layers or on scattered devices: seconds, in each source's cost model.

The instances are public: the profiles of Sailor (arXiv 2504.17096), the BERT of Piper (NeurIPS
2021) and the regions of DT-FM (arXiv 2206.01288); only the 64 devices at random places are made up.
"First plan" is the wall time from the call of `solve`, and "CPU s" includes the check. No other
planner is run. "Reference" is what Sailor's or Piper's planner returned for the instance, or a plan
that Sailor's authors ran on the same GPUs, priced in Sailor's form.

## Running it

[Data sets](../data_sets.md#training) lists the sources of the outside data.
"""

import json
from collections import Counter
from collections.abc import Iterator
from typing import Any, NamedTuple

import numpy as np

import planner as pl
from benchmarks.support.driver import DATA
from benchmarks.support.first_plan import COLUMNS, timed_solve
from benchmarks.support.formatting import table
from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan

FOLDER = DATA / "heterogeneous_training"
ZONES = "network_multizone_A100_V100.json"
BATCH = {"OPT-350": 1024, "GPT-Neo-2.7": 2048}
ONE_ZONE = (
    ("OPT-350", 32, 0, 7.9932),
    ("OPT-350", 32, 96, 5.7167),
    ("OPT-350", 80, 240, None),
    ("OPT-350", 128, 384, None),
    ("GPT-Neo-2.7", 48, 144, None),
    ("GPT-Neo-2.7", 128, 384, None),
    ("GPT-Neo-2.7", 256, 256, None),
)
"""Model, A100 and V100 GPUs, and the seconds of the best plan of Sailor's planner where known."""
FIVE_ZONES = (
    ("OPT-350", 16, 0),
    ("OPT-350", 64, 0),
    ("GPT-Neo-2.7", 100, 0),
    ("OPT-350", 32, 64),
    ("GPT-Neo-2.7", 32, 64),
)
"""Model, and A100 and V100 GPUs in each zone."""
PIPER = ((8, 8, 0.16585575), (64, 8, 0.02020055), (192, 1, None), (2048, 2, None))
"""Devices, their GiB, and the seconds of Piper's plan where known."""


class Row(NamedTuple):
    """An instance, and the seconds of another planner's plan."""

    name: str
    values: dict[str, Any]
    reference: float | None = None


def _sailor(model: str, gpus: dict[str, int], **options: Any) -> dict[str, Any]:
    listed = ",".join(f"{name}:{count}" for name, count in gpus.items() if count)
    options = {"gpus": listed, "global_batch": BATCH[model]} | options
    return pl.import_("sailor", FOLDER / f"sailor/profiles_{model}.json", options)


def _sailor_rows(quick: bool) -> Iterator[Row]:
    for model, a100, v100, reference in ONE_ZONE[: 1 if quick else None]:
        gpus, name = {"A100-40": a100, "V100-16": v100}, f"{model}, {a100} A100 + {v100} V100"
        yield Row(name, _sailor(model, gpus), reference)
        if v100:
            yield Row(f"{name}, 1F1B at 50 Gbit/s", _sailor(model, gpus, bandwidth="50 Gbit/s"))
    zones = json.loads((FOLDER / "sailor" / ZONES).read_text())
    for model, a100, v100 in () if quick else FIVE_ZONES:
        kinds = {"A100-40": a100, "V100-16": v100}
        gpus = {f"{kind}@{zone}": count for kind, count in kinds.items() for zone in zones}
        name = f"{model}, 5 zones of {a100} A100 + {v100} V100"
        yield Row(name, _sailor(model, gpus, zones=ZONES))


def _measured_rows() -> Iterator[Row]:
    """Yield the GPUs of each plan that Sailor's authors ran, with that plan as the reference."""
    for run in json.loads((FOLDER / "sailor/measured_calibration.json").read_text()):
        gpus, stages = Counter[str](), []
        for layers, own in zip(run["layers_per_stage"], run["replicas_per_stage"], strict=True):
            for gpu, tensor in own:
                gpus[gpu] += tensor
            hosts = [{"cluster": gpu, "replicas": 1} for gpu, _ in own]
            stages.append({"layers": layers, "tensor": own[0][1], "hosts": hosts})
        values = _sailor(run["model"], gpus, global_batch=run["global_batch"])
        plan = PipelinePlan(data=len(hosts), micro_batch=run["micro_batch"], stages=stages)
        yield Row(run["id"], values, pl.evaluate(values, plan).value)


def _random_places() -> dict[str, Any]:
    """Return 64 devices in the unit square; links get slower with the distance."""
    points = np.random.default_rng(0).random((64, 2))
    regions = [
        {
            "name": f"d{at}",
            "latency": [f"{5 + 150 * x} ms" for x in distances],
            "bandwidth": [f"{2 / (1 + 4 * x)} Gbit/s" for x in distances],
        }
        for at, distances in enumerate(np.linalg.norm(points[:, None] - points, axis=2))
    ]
    values = pl.import_("dt-fm", FOLDER / "wan/inst_regional.json")
    return values | {"scattered": values["scattered"] | {"regions": regions}}


def _rows(quick: bool) -> Iterator[Row]:
    yield from _sailor_rows(quick)
    yield from () if quick else _measured_rows()
    for devices, memory, reference in PIPER[2:3] if quick else PIPER:
        values = pl.import_("piper", FOLDER / "piper/bert32a100.json")
        values["graph"] |= {"devices": devices, "memory": f"{memory} GiB", "bandwidth": "25 GiB/s"}
        yield Row(f"BERT, {devices} devices of {memory} GiB", values, reference)
    for name in ("two_univ", "regional"):
        yield Row(f"DT-FM, {name}", pl.import_("dt-fm", FOLDER / f"wan/inst_{name}.json"))
    if not quick:
        yield Row("64 devices at random places", _random_places())


def _line(row: Row, repeats: int) -> tuple[str, ...]:
    objective, cells = timed_solve(row.values, repeats)
    seconds = (f"{x:.6g}" if x else "" for x in (objective, row.reference))
    return row.name, *seconds, *cells


def report(*, quick: bool, repeats: int) -> str:
    """Return one row per instance."""
    columns = "instance", "value", "reference", *COLUMNS
    return table(columns, [_line(row, repeats) for row in _rows(quick)])
