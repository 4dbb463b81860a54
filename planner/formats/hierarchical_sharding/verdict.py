"""For each framework: whether it can run the plan, and the extra cost of its nearest plan."""

# For example, as CSV with some columns left out:
#
#     framework,expressible,time,memory,lost_time,lost_memory
#     fsdp2,true,1.2,14e9,0,0
#     deepspeed,false,1.5,12e9,0.3,-2e9

from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.csv_file import write_csv
from planner.formats.format import Format
from planner.formats.hierarchical_sharding import frameworks
from planner.formats.json_text import json_text
from planner.formats.options import Options
from planner.loading.output import write_file

if TYPE_CHECKING:
    from planner.models.hierarchical_sharding.instance import HierarchicalSharding
    from planner.results.result import Result

FORMAT = Format(
    name="verdict",
    summary=(
        "For each framework: whether it can run the plan, the nearest plan it can run, and "
        "the loss."
    ),
    problems=("hierarchical_sharding",),
    suffixes=(".json", ".csv"),
    write="planner.formats.hierarchical_sharding.verdict:write",
    has_alternatives=True,
    check="planner.formats.hierarchical_sharding.frameworks:plan_of",
    options={"form": "`json` or `csv` (default: from the file name extension, else `json`)"},
)

VERSION = "planner-verdict/1"
_METRICS = ("framework", "expressible", "time", "memory", "lost_time", "lost_memory")
_STATES = ("parameters", "secondary", "gradients", "optimizer")
_REMARKS = ("refusal", "reason", "overhead", "fits")
_UNITS = {"time": "s", "memory": "B", "lost_time": "s", "lost_memory": "B", "overhead": "B"}
_HEAD = (*_METRICS, *_STATES, "keep", "schedule", *_REMARKS)


def write(
    result: "Result", instance: "HierarchicalSharding", path: Path, options: Options
) -> list[Path]:
    """Write the verdicts, with cautions and memory by other conventions in the JSON."""
    from planner.solvers.hierarchical_sharding.reporting.report import verdict_values
    from planner.solvers.hierarchical_sharding.reporting.verdict import verdicts

    plan = frameworks.plan_of(result, instance)
    rows = [verdict_values(verdict, instance.view) for verdict in verdicts(instance, plan)]

    default_form = "csv" if path.suffix.lower() == ".csv" else "json"
    if options.choice("form", ("json", "csv"), default_form) == "csv":
        return write_csv(path, _HEAD, map(_cells, rows), _UNITS)
    text = json_text(_document(result, instance, rows)) + "\n"
    return write_file(path, text)


def _document(
    result: "Result", instance: "HierarchicalSharding", rows: list[dict[str, Any]]
) -> dict[str, Any]:
    from planner.solvers.hierarchical_sharding.reporting.cautions import cautions
    from planner.solvers.hierarchical_sharding.reporting.report import (
        deepspeed_estimate,
        memory_by_stage,
    )

    plan = frameworks.plan_of(result, instance)
    view = instance.view
    return {
        "format": VERSION,
        "instance": {"name": result.instance.name, "sha256": result.instance.sha256},
        "plan": frameworks.describe(plan, view),
        "frameworks": rows,
        "cautions": [asdict(caution) for caution in cautions(instance, plan)],
        "memory_conventions": {
            "zero_paper": memory_by_stage(view),
            "deepspeed_estimator": deepspeed_estimate(view),
        },
    }


def _cells(row: dict[str, Any]) -> tuple[object, ...]:
    """Return one framework's line of the CSV, in the order of `_HEAD`."""
    plan = row["nearest"] or {}
    return (
        *(row[name] for name in _METRICS),
        *("x".join(map(str, plan.get(state, []))) for state in _STATES),
        plan.get("keep"),
        plan.get("schedule"),
        *(row[name] for name in _REMARKS),
    )
