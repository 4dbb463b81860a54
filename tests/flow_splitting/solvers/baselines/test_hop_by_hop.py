"""ECMP on broken fat-trees and planes, against a simulation that hashes at each switch.

The simulation builds its own graph from the input, and uses nothing of the planner.
"""

import random
from collections import Counter, defaultdict
from itertools import product

import numpy as np
import pytest

import planner as pl
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.plans.ecmp_step import Forwarding
from planner.models.flow_splitting.plans.next_hops import NextHops
from planner.solvers.flow_splitting.baselines.queue_pairs import tune_queue_pairs
from planner.solvers.flow_splitting.baselines.tiered_hash import hashed_routes
from planner.solvers.flow_splitting.common.subflows import no_subflows
from tests.support.repeats import repeated

LEAVES, HOSTS_PER_LEAF, NIC_RATE = 6, 4, 8
FAT_TREE = {"kind": "fat_tree", "pods": 3, "spines": 2, "cores_per_spine": 4, "core_rate": 0.5}
TWO_TIERS = {"kind": "leaf_spine", "spines": 4}
BOND = {"count": 2, "striped": False}
FABRICS = [
    (FAT_TREE, "per_flow"),
    (FAT_TREE | {"spines": 3, "cores_per_spine": 3}, "per_flow"),
    (FAT_TREE | {"parallel_links": 2}, "per_flow"),
    (FAT_TREE | {"planes": BOND}, "per_flow"),
    (FAT_TREE | {"planes": BOND | {"joined": True}}, "per_flow"),
    (FAT_TREE | {"planes": {"count": 2}}, "per_flow"),
    (TWO_TIERS | {"planes": BOND}, "per_flow"),
    (TWO_TIERS | {"planes": BOND | {"count": 3}}, "per_target_or_ecmp"),
    (TWO_TIERS | {"planes": BOND | {"joined": True}}, "per_flow"),
    (TWO_TIERS | {"planes": {"count": 2}}, "per_target_or_ecmp"),
]


def question(topology, flows, routes="per_flow"):
    flows = [{"from": f"host{a}", "to": f"host{b}", "size": 1} for a, b in flows]
    common = {"leaves": LEAVES, "hosts_per_leaf": HOSTS_PER_LEAF, "link_rate": 1}
    return {
        "problem": "flow_splitting",
        "units": "normalised",
        "topology": common | {"nic_rate": NIC_RATE} | topology,
        "workload": {"flows": flows, "routes": routes},
    }


def with_random_failures(topology, rng):
    """Fail links of two leaves, and two core links of one spine, so that every flow has a path."""
    planes = topology.get("planes")
    plane = {"plane": rng.randrange(planes["count"])} if planes else {}
    spines = rng.sample(range(topology["spines"]), topology["spines"] // 2)
    failed = {
        "failed_links": [
            {"leaf": f"leaf{leaf}", "spine": f"spine{spine}", "links": 1, **plane}
            for leaf, spine in product(rng.sample(range(LEAVES), 2), spines)
        ]
    }
    if "pods" in topology:
        failed["failed_links"] = failed["failed_links"][:1]
        spine = {"pod": rng.randrange(3), "spine": f"spine{rng.randrange(topology['spines'])}"}
        cores = rng.sample(range(topology["cores_per_spine"]), 2)
        failed["failed_core_links"] = [spine | {"core": core} for core in cores]
    return topology | failed


class Switches:
    """A network of named switches, each of which knows its next hops on shortest paths."""

    def __init__(self, topology):
        planes = topology.get("planes", {"count": 1})
        self.planes = range(planes["count"])
        self.is_bond = planes.get("striped") is False
        self.is_joined = planes.get("joined", False)
        self.links = defaultdict(list)  # By switch: (neighbour, parallel link, rate).
        pods = topology.get("pods", 1)

        for plane, leaf, spine in product(self.planes, range(LEAVES), range(topology["spines"])):
            failure = {"leaf": f"leaf{leaf}", "spine": f"spine{spine}", "links": 1}
            failures = [failure, failure | {"plane": plane}]
            down = sum(link in failures for link in topology["failed_links"])
            above = ("spine", 0 if self.is_joined else plane, leaf * pods // LEAVES, spine)
            for lane in range(topology.get("parallel_links", 1) - down):
                self.connect(("leaf", plane, leaf), above, lane, 1)

        cores = range(topology.get("cores_per_spine", 0))
        upper_planes = [0] if self.is_joined else self.planes
        for plane, pod, spine, core in product(
            upper_planes, range(pods), range(topology["spines"]), cores
        ):
            link = {"pod": pod, "spine": f"spine{spine}", "core": core}
            if link not in topology["failed_core_links"]:
                ends = ("spine", plane, pod, spine), ("core", plane, spine, core)
                self.connect(*ends, 0, topology["core_rate"])

    def connect(self, one, other, lane, rate):
        self.links[one].append((other, lane, rate))
        self.links[other].append((one, lane, rate))

    def next_hops(self, targets):
        """Return each switch's links towards the nearest of the `targets`."""
        hops = {target: [] for target in targets}
        frontier = set(targets)
        while frontier:
            further = {end for switch in frontier for end, *_ in self.links[switch]} - hops.keys()
            for switch in further:
                hops[switch] = [link for link in self.links[switch] if link[0] in frontier]
            frontier = further
        return hops

    def mean_time(self, flows, queue_pairs, draws, rng):
        """Return the mean time of the busiest link; the NICs are too fast to matter."""
        tables = [
            self.next_hops([("leaf", plane, leaf) for plane in self.planes])
            for leaf in range(LEAVES)
        ]
        stripes = [self.planes] if self.is_bond else [[plane] for plane in self.planes]
        size = 1 / len(stripes) / queue_pairs

        total = 0.0
        for _ in range(draws):
            time = Counter()
            for (source, target), ports, _ in product(flows, stripes, range(queue_pairs)):
                switch = ("leaf", rng.choice(ports), source // HOSTS_PER_LEAF)
                while choices := tables[target // HOSTS_PER_LEAF][switch]:
                    neighbour, lane, rate = rng.choice(choices)
                    time[switch, neighbour, lane] += size / rate
                    switch = neighbour
            total += max(time.values())
        return total / draws


def ratios_to_simulation(seed):
    """Return the times of default and of tuned ECMP, relative to the simulated ones."""
    rng = random.Random(seed)
    topology, routes = FABRICS[seed % len(FABRICS)]
    topology = with_random_failures(topology, rng)
    hosts = LEAVES * HOSTS_PER_LEAF
    flows = [(host, (host + shift) % hosts) for host in range(hosts) for shift in (6, 11)]

    tuning = tune_queue_pairs(pl.load(question(topology, flows, routes))._completed()).plain
    switches = Switches(topology)
    default = switches.mean_time(flows, 1, 600, rng)
    tuned = switches.mean_time(flows, tuning.count, 60, rng)
    return tuning.times[1].mean / default, tuning.time / tuned


@repeated("seed", range(30), quick=0, in_ci=len(FABRICS))
def test_default_and_tuned_ecmp_agree_with_a_hash_at_each_switch(seed):
    assert ratios_to_simulation(seed) == pytest.approx((1, 1), rel=0.05)


def routes_of(topology, flow):
    view = pl.load(question(topology, [flow]))._completed().view
    return Routes(view.fabric, view.steps[0].flows)


def shares(routes, subflows, choice):
    """Return the share of the subflows on each option of a choice, all on working paths."""
    assert routes.width(subflows.flow, subflows.route).all()
    options = routes.choices(subflows.route)[choice]
    return np.bincount(options, minlength=routes.shape[choice]) / len(options)


PORT, SPINE, CORE = range(3)
ONE_CORE_LEFT = [{"pod": 1, "spine": "spine0", "core": core} for core in range(3)]
ONE_SPINE_LEFT = [{"leaf": "leaf2", "spine": f"spine{spine}", "plane": 0} for spine in range(3)]
ONE_LANE_LEFT = [{"leaf": "leaf2", "spine": "spine0", "links": 2}]
BUNDLES = FAT_TREE | {"parallel_links": 3, "cores_per_spine": 1}
NO_LANE_LEFT = [{"leaf": "leaf2", "spine": "spine0"}]


@pytest.mark.parametrize(
    ("topology", "choice", "expected"),
    [
        (FAT_TREE | {"failed_core_links": ONE_CORE_LEFT}, SPINE, [1 / 2] * 2),
        (FAT_TREE | {"failed_core_links": ONE_CORE_LEFT}, CORE, [1 / 8] * 3 + [5 / 8]),
        (BUNDLES | {"failed_links": ONE_LANE_LEFT}, SPINE, [1 / 2] * 2),
        (BUNDLES | {"failed_links": NO_LANE_LEFT}, SPINE, [0, 1]),
        (TWO_TIERS | {"planes": BOND, "failed_links": ONE_SPINE_LEFT}, PORT, [1 / 2] * 2),
    ],
)
def test_a_switch_does_not_know_how_many_paths_a_next_hop_has_left(topology, choice, expected):
    routes = routes_of(topology, (0, 8))
    subflows = hashed_routes(routes, np.random.default_rng(0), 10_000)
    assert shares(routes, subflows, choice) == pytest.approx(expected, abs=0.015)


def test_a_bond_beside_pinned_routes_chooses_its_port_before_the_leaf_chooses_a_spine():
    routes = routes_of(TWO_TIERS | {"planes": BOND, "failed_links": ONE_SPINE_LEFT}, (0, 8))
    nothing = np.zeros(0, dtype=np.int64)
    forwarding = Forwarding(routes, no_subflows(), NextHops(nothing, nothing, nothing), 10_000)

    sample = forwarding.sample(0)
    assert shares(routes, sample, PORT) == pytest.approx([1 / 2] * 2, abs=0.015)
    assert shares(routes, sample, SPINE) == pytest.approx([1 / 8] * 3 + [5 / 8], abs=0.015)
    assert forwarding.mean_loads() == pytest.approx(routes.loads(sample), abs=0.015)
