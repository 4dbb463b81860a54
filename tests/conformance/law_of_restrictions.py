"""A restriction that costs over 20 %, or rules out every plan, is in the answer or in `explain`."""

import re
from collections.abc import Iterator

from law_case import Case, Check

from planner.api.answer import closing_rows

Restriction = tuple[str, dict]
"""The pattern of the words that name a restriction, and the changes that lift it."""


def real_restrictions_are_named(case: Case) -> Iterator[Check]:
    if case.kind == "quantum":
        serves_all = case.result.metrics.get("admitted") == len(case.data["workload"]["demands"])
        if serves_all:
            return

    text = _all_text(case)
    for pattern, changes in (*_in_sections(case.data), *_of_problem(case.kind, case.data)):
        gain = case.gain(changes)
        if gain > 1.2:
            yield Check(bool(re.search(pattern, text)), f"{changes} gains {gain:.2f}x")


def _all_text(case: Case) -> str:
    answer = case.answer
    rows = [*answer.comparison.rows, *closing_rows(answer)]
    fields = [f"`{reason.constraint}`" for reason in case.explanation.reasons]
    texts = [answer.comparison.note, *answer.warnings, *map(" ".join, rows), str(case.explanation)]
    return " ".join(" ".join([*texts, *fields]).split())


def _in_sections(data: dict) -> Iterator[Restriction]:
    for section in ("limits", "search", "policy", "protocols"):
        written = data.get(section, {})
        for name in sorted(written.keys() - {"extra_slots"}):
            others = {key: value for key, value in written.items() if key != name}
            yield rf"{section}\.{name}|`{section}`|{section}=", {section: others}

    if len(data.get("search", ())) > 1:
        yield r"search[.`=]", {"search": {}}


def _of_problem(kind: str, data: dict) -> Iterator[Restriction]:
    """Yield the restrictions in other fields, and those that are defaults."""
    if kind in ("wan", "fabric"):
        for name, free in (("splitting", "free"), ("routes", "per_flow")):
            if data["workload"].get(name, free) != free:
                pattern = rf"workload\.{name}|`{name}|without splitting|with one path per flow"
                yield pattern, {f"workload.{name}": free}

    elif kind == "experts" and "migration" not in data:  # A running placement fixes the slots.
        slots = data["limits"].get("extra_slots", 0) + 1
        yield "extra_slots|redundant_experts|slots_per_gpu", {"limits.extra_slots": slots}

    elif kind == "gossip":
        for name, value in data.get("budget", {}).items():
            if name != "matching":  # Without rounds, it would be another algorithm.
                yield rf"budget\.{name}", {f"budget.{name}": False if value is True else 2 * value}
        for index, edge in enumerate(data["topology"]["edges"]):
            if "max_rate" in edge:
                yield "max_rate", {f"topology.edges[{index}].max_rate": None}

    elif kind == "quantum":
        if data["mode"] != "auto":
            yield r"mode[=:`]|covers only", {"mode": "auto"}
        if "routes" not in data["protocols"]:
            yield r"protocols\.routes", {"protocols.routes": 8}
        if budget := data["topology"].get("qubit_budget"):
            yield "qubit_budget", {"topology.qubit_budget": 2 * budget}
