"""Task sets of rigid protocols on named qubits, as JSON.

`{"instance": {"slot_s": 0.01, "nodes": {"0": {"end_node": true, "comm": ["0-C0"], "storage": []}},
"edges": [{"u": "0", "v": "1", "length_km": 5}], "tasks": [{"src": "0", "dst": "1", "f_min": 0.6,
"rate_hz": 6.25, "period_slots": 16, "length_slots": 7, "busy": {"0-C0": [[0, 7]]}}]}}`.

The key `instance` may be left out, and unknown keys are named in a warning. Qubits are called
`<node>-C<i>` and `<node>-S<i>`, i from 0. `busy` lists the half-open intervals of slots, from the
start of the task, in which each qubit is held. `name`, `hyperperiod_slots` (a multiple of every
period), `edges`, `end_node` (true), `storage`, `length_km` (5), `id`, `f_min` and `rate_hz` (one
pair per period) may be left out.
"""

import math
from collections.abc import Mapping
from pathlib import Path
from typing import Any

from pydantic import BaseModel, ConfigDict, Field

from planner.formats.accounting import note
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData

FORMAT = Format(
    name="rigid-tasks",
    summary="A quantum network and periodic tasks with fixed qubit reservations, as JSON.",
    problems=("entanglement_scheduling",),
    suffixes=(".json",),
    read="planner.formats.entanglement_scheduling.rigid_tasks:read",
    signature="planner.formats.entanglement_scheduling.rigid_tasks:signature",
)
_FORM = "Write the file as `docs/reference/problems/entanglement_scheduling.md#rigid-tasks` shows."
_DEFAULTS = {"end_node": "true", "length_km": "5", "rate_hz": "one pair per period"}


class _Part(BaseModel):
    model_config = ConfigDict(extra="ignore", allow_inf_nan=False)


class _Node(_Part):
    end_node: bool = True
    comm: tuple[str, ...]
    storage: tuple[str, ...] = ()


class _Edge(_Part):
    u: str
    v: str
    length_km: float = Field(default=5.0, gt=0)


class _Task(_Part):
    id: int | str | None = None
    src: str
    dst: str
    f_min: float | None = None
    rate_hz: float | None = Field(default=None, gt=0)
    period_slots: int = Field(ge=1)
    length_slots: int = Field(ge=1)
    busy: Mapping[str, tuple[tuple[int, int], ...]]


class _Set(_Part):
    name: str | None = None
    slot_s: float = Field(gt=0)
    hyperperiod_slots: int | None = None
    nodes: Mapping[str, _Node]
    edges: tuple[_Edge, ...] = ()
    tasks: tuple[_Task, ...]


def signature(sample: Sample) -> Match:
    """Match tasks with periods and busy qubits."""
    return Match.of(sample.has_keys("tasks", "period_slots", "busy"))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a task set; tasks keep their order.

    Raises `InputError` (`import-syntax`, `import-unsupported`) with every error of the file.
    """
    file = Source(source)
    tasks = _parse(file)
    _check_names(file, tasks)
    _check_hyperperiod(file, tasks)
    file.stop_if_faulty()
    nodes = [
        {
            "name": name,
            "end_node": node.end_node,
            "communication_qubits": len(node.comm),
            "storage_qubits": len(node.storage),
        }
        for name, node in tasks.nodes.items()
    ]
    links = [{"a": each.u, "b": each.v, "length": f"{each.length_km:g} km"} for each in tasks.edges]
    values = {
        "problem": "entanglement_scheduling",
        "schema_version": 1,
        "name": tasks.name or source.stem,
        "source": f"{source.name} (task set)",
        "topology": {"kind": "graph", "nodes": nodes, "links": links},
        "hardware": {"slot": f"{tasks.slot_s!r} s"},
        "workload": {"kind": "tasks", "tasks": [_task(each) for each in tasks.tasks]},
    }
    return InstanceData(values)


def _task(task: _Task) -> dict[str, Any]:
    row: dict[str, Any] = {} if task.id is None else {"name": f"task{task.id}"}
    row |= {"from": task.src, "to": task.dst}
    if task.f_min is not None:
        row["min_fidelity"] = task.f_min
    if task.rate_hz is not None:
        row["rate"] = f"{task.rate_hz!r} Hz"
    busy = {qubit: [list(span) for span in spans] for qubit, spans in task.busy.items()}
    return {**row, "period": task.period_slots, "length": task.length_slots, "busy": busy}


def _parse(file: Source) -> _Set:
    keys = [name for part in _Part.__subclasses__() for name in part.model_fields]
    found = file.json(_FORM, ("instance", *keys), {"busy": 1, "nodes": 1})
    if isinstance(found, dict) and isinstance(found.get("instance"), dict):
        found = found["instance"]
    tasks = file.record(_Set, found, _FORM)
    parts = (*tasks.nodes.values(), *tasks.edges, *tasks.tasks)
    for key, default in _DEFAULTS.items():
        if any(key in vars(part) and key not in part.model_fields_set for part in parts):
            note(f"Where `{key}` is absent, it is read as {default}.", is_warning=False)
    return tasks


def _check_hyperperiod(file: Source, tasks: _Set) -> None:
    """Note a hyperperiod after which the tasks do not repeat."""
    slots = math.lcm(*(task.period_slots for task in tasks.tasks))
    if tasks.hyperperiod_slots is not None and tasks.hyperperiod_slots % slots:
        message = f"{tasks.hyperperiod_slots} slots, but the periods repeat after {slots}"
        file.add_error("import-syntax", message, "Correct it or the periods, or leave it out.",
                   path="hyperperiod_slots")  # fmt: skip


def _check_names(file: Source, tasks: _Set) -> None:
    """Note qubits that are not called after their node, kind and number."""
    for name, node in tasks.nodes.items():
        for kind, listed in (("C", node.comm), ("S", node.storage)):
            if sorted(listed) != sorted(f"{name}-{kind}{place}" for place in range(len(listed))):
                message = (
                    f"the qubits of node `{name}` are not `{name}-{kind}0`, `{name}-{kind}1` ..."
                )
                file.add_error("import-unsupported", message, "Rename them.", path=f"nodes.{name}")
