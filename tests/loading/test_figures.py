"""How `planner check` shows quantities."""

from pathlib import Path

from planner.loading import load_instance
from planner.loading.validation.figures import figures


def test_each_given_quantity_is_shown_with_its_field() -> None:
    instance = load_instance(
        {
            "problem": "flow_splitting",
            "schema_version": 1,
            "name": "a",
            "topology": {"kind": "leaf_spine", "leaves": 2, "spines": 2, "link_rate": "400G"},
            "workload": {
                "software_overhead": "1500 ns",
                "demands": {"matrix": [["0", "64 mB"], ["1 MiB", 0]]},
            },
        }
    )
    assert figures(instance) == {
        "topology.link_rate": "400 Gbit/s",
        "workload.demands.matrix": "0 B to 64 MB",
        "workload.software_overhead": "1.5 us",
    }


def test_quantities_without_a_unit_are_not_shown() -> None:
    folder = Path(__file__).parents[2] / "instances" / "flow_splitting"
    assert figures(load_instance(folder / "two_flows_three_spines.yaml")) == {}
