"""A method refuses each feature of an instance that it does not list."""

import pytest

import planner as pl
from planner.solvers.flow_splitting import METHODS
from planner.solvers.flow_splitting.common.features import Feature, features_of

FABRIC = {"kind": "leaf_spine", "leaves": 2, "spines": 2, "hosts_per_leaf": 2}
FABRIC |= {"link_rate": "100G", "nic_rate": "100G"}
FAT_TREE = FABRIC | {"kind": "fat_tree", "pods": 2, "cores_per_spine": 2, "core_rate": "100G"}
FLOWS = [{"name": "backup", "from": "host0", "to": "host2", "size": "1 GB"}]
PLAIN = {"problem": "flow_splitting", "topology": FABRIC, "workload": {"flows": FLOWS}}
UPLINK = {"name": "uplink", "sum": "traffic", "where": {"from": "leaf0", "to": "spine0"}}
OVERRIDES = {
    Feature.CORES: {"topology": FAT_TREE},
    Feature.PORT_CHOICE: {"topology.planes": {"count": 2}},
    Feature.PER_TARGET: {"workload.routes": "per_target"},
    Feature.BUDGETS: {"limits.parts_per_flow": 2},
    Feature.PINS: {"pin": {"backup": "spine1"}},
    Feature.BARS: {"constraints": [UPLINK | {"at_most": 0}]},
    Feature.CAPS: {"constraints": [UPLINK | {"at_most": "1 MB"}]},
}
METHOD = {method.name: method for method in METHODS}


@pytest.mark.parametrize("feature", Feature)
def test_a_method_without_features_refuses_each_and_names_one_that_has_it(feature):
    instance = pl.load(PLAIN, overrides=OVERRIDES[feature])
    assert features_of(instance.view) == [feature]

    general = "within_caps" if feature is Feature.CAPS else "routing"
    refusal = f"it does not support {feature.value}; use `{general}`"
    assert METHOD["closed_form"].refuses(instance) == refusal
    assert METHOD[general].refuses(instance) is None


def test_a_plain_fabric_uses_no_feature():
    instance = pl.load(PLAIN)
    assert features_of(instance.view) == []
    assert METHOD["closed_form"].refuses(instance) is None
