"""Relaxing what an answer calls its bottleneck improves the figure.

Doubling all named limits together must gain 0.5 %. In a network, it must gain 25 %, or else halving
them must cost that much. Each limit must cost something when it is cut by 5 %, or gain 1 % when it
is doubled, because of several limits that bind at once, none gains alone.
"""

import math
import re
from collections.abc import Iterator

from law_case import Case, Check

import planner as pl
from planner.api.answer import closing_rows

GPU_FIELDS = {
    "slowest-stage": ("peak", "FLOP/s"),
    "compute-binds": ("peak", "FLOP/s"),
    "collective-binds": ("link_bandwidth", "B/s"),
    "fullest-stage": ("memory", "B"),
    "memory-binds": ("memory", "B"),
}
"""The property of a GPU that each code of a reason names, with its unit."""


def named_limits_are_real(case: Case) -> Iterator[Check]:
    if not case.result.has_plan:
        return

    reasons = [reason for reason in case.explanation.reasons if _names_limit(case, reason)]
    if reasons:
        named = [(reason.code, reason.constraint) for reason in reasons]
        doubled = _effect(case, reasons, 2)
        yield Check(doubled > 1.005, f"doubling {named} gives {doubled:.3f}x")
        if 1.005 < doubled < 1.25 and case.kind in ("wan", "fabric", "gossip"):
            halved = _effect(case, reasons, 0.5)
            yield Check(halved < 0.75, f"halving {named} gives {halved:.3f}x")

    if text := dict(closing_rows(case.answer)).get("bottleneck"):
        row = pl.Reason(code="row", constraint="", where=text, message="")
        if _names_limit(case, row):
            reasons.append(row)

    for reason in reasons:
        if reason.message.startswith("With these routes"):  # This describes only the plan.
            continue
        is_real = _effect(case, [reason], 0.95) < 0.9999 or _effect(case, [reason], 2) > 1.01
        yield Check(is_real, repr(reason))


def _names_limit(case: Case, reason: pl.Reason) -> bool:
    # The upgrades of an overloaded network are a remedy, which the tests of suggestions follow.
    return reason.code != "upgrade" and bool(SCALED_LIMIT[case.kind](case, reason, 2))


def _effect(case: Case, reasons: list[pl.Reason], factor: float) -> float:
    """Return the gain if the named limits are `factor` times as generous."""
    changes = {}
    for reason in reasons:
        changes |= SCALED_LIMIT[case.kind](case, reason, factor)

    if case.kind == "experts":  # Fewer tokens lower the mean too, so the peak load is compared.
        return case.result.value / case.solved(changes).value
    return case.gain(changes)


def _times(quantity: str, factor: float) -> str:
    number, unit = quantity.split()
    return f"{float(number) * factor:g} {unit}"


def _named_links(links: list[dict], text: str) -> list[int]:
    """Return the indices of the links in a text; for a set of nodes, of those that leave it."""
    ends = [{link["a"], link["b"]} for link in links]
    if " more" in text:
        return list(range(len(links)))
    if pairs := [set(pair) for pair in re.findall(r"(\w+) <?->? (\w+)", text)]:
        return [index for index, pair in enumerate(ends) if pair in pairs]

    nodes = set(re.findall(r"\w+", text))
    return [index for index, pair in enumerate(ends) if len(pair & nodes) == 1]


def _wan(case: Case, reason: pl.Reason, factor: float) -> dict:
    links = case.data["topology"]["links"]
    return {
        f"topology.links[{index}].rate": _times(links[index]["rate"], factor)
        for index in _named_links(links, reason.where)
    }


def _fabric(case: Case, reason: pl.Reason, factor: float) -> dict:
    """Scale all links, or all NICs, if one of them is named."""
    topology = case.data["topology"]
    text = f"{reason.constraint} {reason.where}"
    changes = {}
    if re.search("start-?up", text):
        for name, seconds in pl.load(case.data).workload.startup:
            if name.endswith("_step"):
                changes[f"workload.startup.{name}"] = f"{seconds / factor} s"

    if re.search("NIC|nic_rate|host_rates", text):
        for host, rate in topology.get("host_rates", {}).items():
            changes[f"topology.host_rates.{host}"] = _times(rate, factor)
        if "host_rates" not in text:
            changes["topology.nic_rate"] = _times(topology["nic_rate"], factor)

    if not changes or re.search("link|spine", reason.where):
        changes["topology.link_rate"] = _times(topology["link_rate"], factor)
    return changes


def _cluster(case: Case, reason: pl.Reason, factor: float) -> dict:
    if reason.constraint == "limits.memory":
        return {"limits.memory": _times(case.data["limits"]["memory"], factor)}

    names_nics = (
        reason.code in ("link-worth", "collective-binds") and "within" not in reason.message
    )
    changes = {}
    for index, pool in enumerate(pl.Cluster.model_validate(case.data["cluster"]).pools):
        path = f"cluster.pools[{index}]"
        if names_nics:
            changes[f"{path}.nics[0].bandwidth"] = f"{pool.nics[0].bandwidth * factor} B/s"
        elif reason.code in GPU_FIELDS:
            field, unit = GPU_FIELDS[reason.code]
            changes[f"{path}.gpu.{field}"] = f"{getattr(pool.gpu, field) * factor:.0f} {unit}"
    return changes


def _experts(case: Case, reason: pl.Reason, factor: float) -> dict:
    """Scale the load of a named expert, unless the plan is balanced to about the search's gap."""
    match = re.search(r"Expert (\d+) receives", reason.message)
    if not match or case.result.performance.figure.value < 1.05:
        return {}

    expert = int(match[1])
    loads = list(case.data["workload"]["loads"][0])
    loads[expert] = math.ceil(loads[expert] / factor)
    return {"workload.loads": [loads]}


def _gossip(case: Case, reason: pl.Reason, factor: float) -> dict:
    topology = case.data["topology"]
    edges = topology["edges"]
    field = reason.constraint
    if field in ("budget.total", "budget.node", "budget.clock"):
        return {field: case.data["budget"][field.removeprefix("budget.")] * factor}
    if field.endswith("nic_rate"):
        return {"topology.workers[0].nic_rate": _times(topology["workers"][0]["nic_rate"], factor)}

    in_field = [int(index) for index in re.findall(r"edges\[(\d+)\]", field)]
    if field.endswith("max_rate"):  # Twice a tiny cap is still tiny, so the cap is lifted.
        return {field: None if factor > 1 else edges[in_field[0]]["max_rate"] * factor}

    changes = {}
    for index in [*_named_links(edges, reason.where), *in_field]:
        changes[f"topology.edges[{index}].bandwidth"] = _times(edges[index]["bandwidth"], factor)
        changes[f"topology.edges[{index}].latency"] = _times(edges[index]["latency"], 1 / factor)
    return changes


def _quantum(case: Case, reason: pl.Reason, factor: float) -> dict:
    """Give all nodes four times the qubits, or one less, since demands are served only in full."""
    name = reason.constraint.rpartition(".")[2]
    if "qubit" not in name or "gain nothing" in reason.message:
        return {}

    count = getattr(pl.load(case.data).topology, name)
    return {f"topology.{name}": 4 * max(count, 1) if factor > 1 else max(count - 1, 0)}


SCALED_LIMIT = {
    "wan": _wan,
    "fabric": _fabric,
    "training": _cluster,
    "sharding": _cluster,
    "experts": _experts,
    "gossip": _gossip,
    "quantum": _quantum,
}
"""Each returns the changes that make the limit in a reason `factor` times as generous."""
