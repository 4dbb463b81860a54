"""The plan as JSON: what `planner evaluate INSTANCE PLAN` reads.

A problem may add a `report` for other readers (`Problem.report`), with the claims of the result.
"""

import json
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any

from planner.formats.format import Format
from planner.formats.json_text import json_text
from planner.formats.options import Options
from planner.loading.output import write_file, write_files
from planner.models.base.errors import CapabilityError

if TYPE_CHECKING:
    from numpy.typing import NDArray

    from planner.models.base.instance import Instance
    from planner.results.result import Result

FORMAT = Format(
    name="plan-json",
    summary="The plan as JSON, which `planner evaluate` reads back; some problems add a report.",
    suffixes=(".json",),
    write="planner.formats.plan_json:write",
    check="planner.formats.plan_json:plan_of",
)


def plan_of(result: "Result", instance: "Instance") -> Any:
    """Return the plan of a result; raises `CapabilityError` if it has none."""
    if result.plan is None:
        raise CapabilityError("the result holds no plan, so there is nothing to export")
    return result.plan


def write(result: "Result", instance: "Instance", path: Path, options: Options) -> list[Path]:
    """Write the plan, exact to the last digit; long arrays go to an `.npz` beside it.

    Each field of the plan takes one line:

        {
         "order": [2, 0, 1],
         "report": {"method": "greedy", "status": "optimal", ...}
        }
    """
    from planner.results import array_store

    # `extract_arrays` moves long arrays into `arrays`, and leaves references in their place.
    arrays: dict[str, NDArray[Any]] = {}
    plan = plan_of(result, instance).model_dump(mode="python", by_alias=True)
    fields = array_store.extract_arrays(plan, "plan", arrays)
    entries = [f"{json.dumps(key)}: {json.dumps(value)}" for key, value in fields.items()]

    report = array_store.extract_arrays(_report(result, instance), "report", arrays)
    if report:
        entries.append(f'"report": {json_text(report, depth=1)}')

    text = "{\n " + ",\n ".join(entries) + "\n}\n"
    if not arrays:
        return write_file(path, text)

    npz = path.with_suffix(".npz")
    if npz == path:
        raise CapabilityError(f"`{path}` is needed for the plan's arrays; use a `.json` name")
    return write_files({path: text, npz: lambda file: array_store.write(arrays, file)})


def _report(result: "Result", instance: "Instance") -> Mapping[str, Any]:
    """Return the result's claims with the problem's report on the plan; empty without a report."""
    from planner.catalog import get
    from planner.catalog.problem import resolve

    report_hook = get(instance.problem).report
    if report_hook is None:
        return {}
    report = resolve(report_hook)(instance, result.plan)
    if not report:
        return {}

    claims = {
        "method": result.method,
        "status": result.status,
        "objective": result.objective,
        "bound": result.bound,
        "bound_source": result.bound_source,
        "bound_scope": result.bound_scope,
        "gap": result.gap,
    }
    return {**claims, **report}
