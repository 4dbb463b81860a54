"""Withdrawn demands, for what-if studies."""

from collections.abc import Iterator
from typing import Any

from planner.models.entanglement_scheduling.instance import EntanglementScheduling


def demand_removed(instance: EntanglementScheduling) -> Iterator[tuple[str, dict[str, Any]]]:
    """Each listed demand or task is withdrawn in turn; the others keep their names."""
    kind = instance.workload.kind
    listed = instance.data()["workload"].get(kind, ())
    if len(listed) < 2:
        raise ValueError("the workload does not list two or more demands or tasks")
    named = [{"name": f"{kind[:-1]}{index}", **entry} for index, entry in enumerate(listed)]
    for index, entry in enumerate(named):
        yield entry["name"], {f"workload.{kind}": named[:index] + named[index + 1 :]}
