"""Small random instances."""

from typing import Any

import numpy as np


def draw(rng: np.random.Generator) -> dict[str, Any]:
    """Return four of up to five nodes on three leaves, with random tables, rates and pools."""
    hosts = [f"n{at}" for at in range(rng.integers(4, 6))]
    leaf_of = rng.integers(3, size=len(hosts)).tolist()
    leaves = ["a", "b", "c"]
    spines = ["s0", "s1"]

    # Next hops are indices in `leaves + spines`. A host's own leaf is its own next hop, and any
    # other leaf picks a random spine. Both spines forward to the host's leaf.
    from_leaves = [
        [leaf if target == leaf else len(leaves) + int(rng.integers(2)) for target in leaf_of]
        for leaf in range(len(leaves))
    ]

    topology = {
        "kind": "leaf_spine",
        "leaves": leaves,
        "spines": spines,
        "link_rate": f"{rng.choice([25, 50, 100])} Gbit/s",
        "nic_rate": "100 Gbit/s",
        "host_rates": {host: "50 Gbit/s" for host in hosts if rng.random() < 0.15},
        "hosts": {
            leaves[leaf]: [host for index, host in enumerate(hosts) if leaf_of[index] == leaf]
            for leaf in sorted(set(leaf_of))
        },
        "forwarding": {
            "switches": leaves + spines,
            "targets": hosts,
            "next_hop": [*from_leaves, leaf_of, leaf_of],
        },
    }
    training = {
        "hosts": rng.permutation(hosts).tolist(),
        "nodes": 4,
        "pipeline": int(rng.integers(1, 3)),
        "data_size": f"{rng.integers(1, 9)} GB",
        "pipeline_size": f"{rng.integers(4)} GB",
        "expert_group": 2,
        "expert_size": f"{rng.integers(2) * 6} GB",
    }
    return {
        "problem": "rank_placement",
        "schema_version": 1,
        "name": "random",
        "topology": topology,
        "workload": {"training": training},
        "routing": str(rng.choice(["tables", "adaptive"])),
        "limits": {"pools": [hosts[:2]] if rng.random() < 0.3 else []},
    }
