"""Applying the suggested fix of a validation error removes the error."""

import re
from pathlib import Path

import pytest
from small_instances import small_file

from planner.loading import load_instance
from planner.loading.validation.wording import wrong_type
from planner.models.base.errors import Finding, InputError

PHRASES = {"Write an integer": "3", "Write a number": "0.5", "Write text": "a"}


def findings(problem: str, *overrides: str) -> list[Finding]:
    """Return the faults of a problem's template after some values were typed anew."""
    try:
        load_instance(small_file(problem), overrides=overrides)
    except InputError as error:
        return list(error.findings)
    return []


def ways_out(found: Finding, typed: str) -> list[str]:
    """Return what a user would type who reads the hint."""
    if "in quotes" in found.fix:
        return [f'"{typed}"']
    if "without quotes" in found.fix:
        return [typed.strip("\"'")]
    if found.fix == "Choose one of them.":
        return re.findall("`([^`]+)`", found.message)[1:]
    if match := re.fullmatch(r"Give at (?:least|most) (.+)\.", found.fix):
        return [match[1]]
    if match := re.fullmatch(r"The \w+ names are (.+)\.", found.fix):
        return re.split(", | to ", match[1])
    spelled = re.findall("`([^`]+)`", found.fix)
    return spelled or [text for phrase, text in PHRASES.items() if found.fix.startswith(phrase)]


@pytest.mark.parametrize(
    ("problem", "path", "typed"),
    [
        ("flow_splitting", "topology.link_rate", "400"),
        ("flow_splitting", "topology.link_rate", "400 gb/s"),
        ("flow_splitting", "topology.link_rate", "0,4 Tbit/s"),
        ("flow_splitting", "topology.link_rate", "5 km"),
        ("flow_splitting", "topology.link_rate", "NDR"),
        ("flow_splitting", "topology.latency", "0,5 us"),
        ("flow_splitting", "topology.leaves", "four"),
        ("flow_splitting", "topology.leaves", "4.5"),
        ("flow_splitting", "topology.leaves", "0"),
        ("flow_splitting", "topology.failed_links[0].leaf", "0"),
        ("flow_splitting", "topology.failed_links[0].leaf", "7"),
        ("flow_splitting", "workload.splitting", "fre"),
        ("flow_splitting", "workload.splitting", "3"),
        ("flow_splitting", "workload.collective.size", "64M"),
        ("flow_splitting", "name", "7"),
        ("flow_splitting", "name", "true"),
        ("gossip_rates", "topology.edges[0].a", "0"),
        ("gossip_rates", "budget.node", "1.000.000.000"),
        ("gossip_rates", "budget.node", "0,5"),
        ("gossip_rates", "budget.node", "one"),
        ("entanglement_scheduling", "hardware.slot", "1 ps"),
        ("entanglement_scheduling", "hardware.slot", "2 days"),
        ("entanglement_scheduling", "topology.length", "1e9 km"),
        ("entanglement_scheduling", "workload.demands[0].min_fidelity", "80"),
        ("entanglement_scheduling", "workload.demands[0].min_fidelity", "0,8"),
        ("entanglement_scheduling", "workload.demands[0].rate", "1.5625"),
        ("rcpsp", "resources[0].capacity", "1e9"),
        ("rcpsp", "resources[0].capacity", "2,000"),
        ("rcpsp", "activities[0].duration", "'2.5'"),
        ("wan_training", "model.parameters", "1,5B"),
        ("checkpoint_resharding", "state.parameters", "7.000.000.000"),
    ],
)
def test_every_suggested_value_is_accepted(problem: str, path: str, typed: str) -> None:
    (found,) = findings(problem, f"{path}={typed}")
    ways = ways_out(found, typed)
    assert ways, found.fix
    for way in ways:
        left = [each for each in findings(problem, f"{path}={way}") if each.path == found.path]
        assert not left, f"{found}\ntyped {way}: {left[0]}"


@pytest.mark.parametrize(
    ("problem", "key", "typed"),
    [
        ("flow_splitting", "link_rate", "linkrte"),
        ("flow_splitting", "workload", "Wrkload"),
        ("gossip_rates", "message_size", "messge-size"),
        ("rcpsp", "capacity", "capacty"),
        ("wan_training", "global_batch", "globlbatch"),
        ("hierarchical_sharding", "schema_version", "version"),
    ],
)
def test_every_suggested_key_fixes_the_file(
    problem: str, key: str, typed: str, tmp_path: Path
) -> None:
    text = small_file(problem).read_text(encoding="utf-8")
    path = tmp_path / "typed.yaml"
    path.write_text(text.replace(f"{key}:", f"{typed}:"), encoding="utf-8")
    with pytest.raises(InputError) as caught:
        load_instance(path)
    hints = " ".join(found.fix for found in caught.value.findings)
    (named,) = set(re.findall(r"(?:Did you mean|Add) `(\w+)", hints)) - {typed}
    path.write_text(text.replace(f"{key}:", f"{named}:"), encoding="utf-8")
    assert load_instance(path)


def test_numbers_are_accepted_as_node_names() -> None:
    edges = "topology.edges=[{a: 0, b: 007}, {a: 007, b: 0x1F}, {a: 0x1F, b: '0'}]"
    assert not findings("gossip_rates", "topology.nodes=[0, 007, 0x1F]", edges)


@pytest.mark.parametrize(
    ("problem", "path", "typed", "plain"),
    [
        ("wan_training", "model.parameters", "7B", "7e9"),
        ("wan_training", "model.parameters", "1.5 million", "1500000"),
        ("wan_training", "target_utilisation", "90%", "0.9"),
        ("wan_training", "target_utilisation", "90 %", "0.9"),
        ("checkpoint_resharding", "state.parameters", "7_000_000_000", "7e9"),
        ("checkpoint_resharding", "layout.new.shards", "'1_000'", "1000"),
        ("checkpoint_resharding", "layout.new.shards", "1e3", "1000"),
        ("gossip_rates", "budget.node", "1,000,000", "1000000"),
        ("gossip_rates", "budget.node", "0x10", "16"),
        ("rcpsp", "resources[0].capacity", "4.0", "4"),
        ("rcpsp", "schema_version", "'1'", "1"),
        ("hierarchical_sharding", "precision.forward", "'8'", "8"),
    ],
)
def test_every_notation_of_a_number_gives_the_same_instance(
    problem: str, path: str, typed: str, plain: str
) -> None:
    template = small_file(problem)
    instances = [load_instance(template, overrides=[f"{path}={text}"]) for text in (typed, plain)]
    assert instances[0] == instances[1]


def test_a_boolean_is_not_accepted_as_a_number() -> None:
    (found,) = findings("gossip_rates", "budget.node=true")
    assert found.code == "wrong-type"


def test_an_empty_text_in_place_of_a_list_is_not_taken_for_a_number():
    assert wrong_type(("edges",), "", "a list").fix == "Write a list."
