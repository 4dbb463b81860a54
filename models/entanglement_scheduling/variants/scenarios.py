"""Withdrawn demands and cut fibres, for what-if studies."""

from collections import Counter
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


def single_link_failures(instance: EntanglementScheduling) -> Iterator[tuple[str, dict[str, Any]]]:
    """Each fibre is cut in turn, parallel ones singly."""
    if instance.workload.kind == "random":
        raise ValueError("a `random` workload would be drawn anew after each cut; list the demands")
    if instance.workload.kind == "tasks":
        raise ValueError("rigid tasks use no links, so no cut affects them")

    # The network is written out, so that a node stays even if it loses its last link.
    graph = instance.topology.graph()
    written_out = instance.model_copy(update={"topology": graph}).data()["topology"]
    links = written_out.get("links", [])

    occurrences: Counter[str] = Counter()
    for index, link in enumerate(graph.links):
        label = f"{link.a} - {link.b}"
        occurrences[label] += 1
        if occurrences[label] > 1:
            label += f" ({occurrences[label]})"
        yield label, {"topology": written_out | {"links": links[:index] + links[index + 1 :]}}
