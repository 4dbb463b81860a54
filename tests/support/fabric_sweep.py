"""A study of 42 small fabrics, more than one table compares with their baselines."""

FABRIC = {
    "problem": "flow_splitting",
    "topology": {
        "kind": "leaf_spine",
        "leaves": 2,
        "spines": 2,
        "hosts_per_leaf": 2,
        "link_rate": "100G",
        "nic_rate": "100G",
    },
    "workload": {"collective": {"operation": "all_reduce", "placement": "striped", "size": "1 GB"}},
}
SIZES = {"topology.spines": [1, 2, 3, 4, 5, 6], "topology.hosts_per_leaf": [1, 2, 3, 4, 5, 6, 7]}
