"""Seeded fat-trees, and BGP speakers that follow exported route maps without the planner's code."""

import functools
import itertools
from collections import Counter, defaultdict
from typing import NamedTuple
from urllib.parse import unquote

import numpy as np

ORIGINS = ("igp", "incomplete")
"""In the order of BGP's preference."""


def random_fat_tree(rng, *, core_lanes=1):
    """Return a small fat-tree with normalised rates, in which up to three links have failed."""
    pods, leaves_per_pod = int(rng.integers(2, 4)), int(rng.integers(1, 3))
    tree = {"kind": "fat_tree", "pods": pods, "leaves": pods * leaves_per_pod, "spines": 3}
    tree |= {"hosts_per_leaf": 4, "parallel_links": int(rng.choice([1, 1, 2]))}
    tree |= {"cores_per_spine": int(rng.integers(1, 3)), "link_rate": 2, "nic_rate": 4}
    tree |= {"core_rate": int(rng.integers(1, 3)), "failed_links": [], "failed_core_links": []}
    if core_lanes > 1:
        tree["core_parallel_links"] = core_lanes

    # `spine2` keeps all its links, so every flow has a path.
    if rng.random() < 0.6:
        leaf = f"leaf{rng.integers(tree['leaves'])}"
        tree["failed_links"].append({"leaf": leaf, "spine": "spine0", "links": 1})
    for pod in range(rng.integers(3)):
        failed = {"pod": pod, "spine": f"spine{rng.integers(2)}", "core": 0}
        if core_lanes > 1 and rng.random() < 0.7:
            failed["links"] = 1
        tree["failed_core_links"].append(failed)
    return tree


def random_flows(rng, tree, count):
    """Return flows between leaves, of which several share a target."""
    per_leaf = tree["hosts_per_leaf"]
    flows = []
    while len(flows) < count:
        source, target = rng.integers(tree["leaves"] * per_leaf, size=2)
        if flows and rng.random() < 0.3:
            target = int(flows[-1]["to"][4:])
        if source // per_leaf != target // per_leaf:
            size = int(rng.choice([4, 4, 6]))
            flows.append({"from": f"host{source}", "to": f"host{target}", "size": size})
    return flows


class Link(NamedTuple):
    tail: str
    head: str
    lane: int


class BgpFabric:
    """Each switch has its own AS. It prefers a short path, then the origin, then a low MED."""

    def __init__(self, tree):
        self.tree = tree
        self.tier = {}
        self.rate = {}
        """By directed link; 0 for one that has failed."""
        pods, cores = range(tree["pods"]), range(tree["cores_per_spine"])
        lost = Counter()
        for link in tree.get("failed_links", ()):
            lost[link["leaf"], link["spine"]] = link.get("links", 99)
        for link in tree.get("failed_core_links", ()):
            lost[link["pod"], link["spine"], link["core"]] = link.get("links", 99)

        for spine in (f"spine{number}" for number in range(tree["spines"])):
            for leaf in range(tree["leaves"]):
                ends = f"leaf{leaf}", f"pod{leaf * len(pods) // tree['leaves']}/{spine}"
                lanes = tree.get("parallel_links", 1)
                self._add(ends, 0, lanes, lost[ends[0], spine], tree["link_rate"])
            for pod, core in itertools.product(pods, cores):
                ends = f"pod{pod}/{spine}", f"{spine}/core{core}"
                lanes = tree.get("core_parallel_links", 1)
                self._add(ends, 1, lanes, lost[pod, spine, core], tree["core_rate"])

        self.working = defaultdict(list)
        for link, rate in self.rate.items():
            if rate:
                self.working[link.tail].append(link)
        self.port = {link: f"swp{number}" for number, link in enumerate(self.rate)}
        hosts = range(tree["leaves"] * tree["hosts_per_leaf"])
        self.prefix = {f"host{host}": f"10.0.0.{host + 1}/32" for host in hosts}
        self.maps = defaultdict(list)
        """By switch, the entries of its route map."""

    def _add(self, ends, tier, lanes, lost, rate):
        self.tier |= {ends[0]: tier, ends[1]: tier + 1}
        for lane in range(lanes):
            for tail, head in (ends, ends[::-1]):
                self.rate[Link(tail, head, lane)] = rate if lane < lanes - lost else 0

    def leaf_of(self, host):
        return f"leaf{int(host[4:]) // self.tree['hosts_per_leaf']}"

    def write_tables(self, folder):
        """Return the options of the export `frr-policy`."""
        ports = defaultdict(list)
        for link, port in self.port.items():
            ports[link.tail, link.head].append(port)
        rows = [f"{tail},{head},{' '.join(names)}" for (tail, head), names in ports.items()]
        (folder / "neighbours").write_text("\n".join(["switch,peer,neighbour", *rows]))
        (folder / "addresses").write_text("\n".join(map(",".join, self.prefix.items())))
        return {name: folder / name for name in ("neighbours", "addresses")}

    def load(self, folder):
        for path in folder.glob("routes.*.load.conf"):
            lists, entries = defaultdict(set), {}
            for line in path.read_text().splitlines():
                match line.split():
                    case ["ip", "prefix-list", name, "seq", _, "permit", prefix]:
                        lists[name].add(prefix)
                    case ["route-map", "TOPOPLAN", "permit", number]:
                        entry = entries.setdefault(int(number), {})
                    case ["match", "ip", "address", "prefix-list", name]:
                        entry["prefixes"] = lists[name]
                    case ["match", "peer", port]:
                        entry["peer"] = port
                    case ["set", "origin" | "metric" as attribute, value]:
                        entry[attribute] = value
                    case words:
                        assert not words or words[0] in ("!", "no", "exit"), line
            switch = unquote(path.name.removeprefix("routes.").removesuffix(".load.conf"))
            self.maps[switch] = [entries[number] for number in sorted(entries)]

    def _entry(self, link, prefix):
        """Return the first entry that matches the route which a switch learns over a link."""
        for entry in self.maps[link.tail]:
            is_from_peer = entry.get("peer") in (None, self.port[link])
            if is_from_peer and prefix in entry.get("prefixes", [prefix]):
                return entry
        return {}

    def next_hops(self, target, first_origin="incomplete"):
        """Return the links on which each switch forwards to a host."""
        origin = {self.leaf_of(target): first_origin}
        table = {}
        while True:
            offers = defaultdict(dict)  # The switches that are one hop further away.
            for switch in self.working.keys() - origin.keys():
                for link in (link for link in self.working[switch] if link.head in origin):
                    entry = self._entry(link, self.prefix[target])
                    rank = ORIGINS.index(entry.get("origin", origin[link.head]))
                    offers[switch][link] = rank, int(entry.get("metric", 0))
            if not offers:
                return table

            for switch, routes in offers.items():
                best_rank, _ = min(routes.values())
                origin[switch] = ORIGINS[best_rank]
                # The MED is compared only among the routes of one neighbouring switch.
                table[switch] = [
                    link
                    for link, (rank, med) in routes.items()
                    if rank == best_rank
                    and (rank, med) == min(routes[x] for x in routes if x.head == link.head)
                ]

    def paths(self, flow, first_origin="incomplete"):
        """Return the probability of each path; fails on a loop, a black hole or a valley."""
        table = self.next_hops(flow["to"], first_origin)

        def onwards(switch, path, probability):
            if switch == self.leaf_of(flow["to"]):
                rises = [self.tier[link.head] > self.tier[link.tail] for link in path]
                assert rises == sorted(rises, reverse=True), f"a valley: {path}"
                yield path, probability
                return
            assert switch not in [link.tail for link in path], f"a loop: {path}"
            assert switch in table, f"a black hole: {path}"
            for link in table[switch]:
                yield from onwards(link.head, (*path, link), probability / len(table[switch]))

        return dict(onwards(self.leaf_of(flow["from"]), (), 1.0))

    def mean_loads(self, flows, paths_of):
        load = Counter()
        for flow in flows:
            for path, probability in paths_of(flow).items():
                load.update(dict.fromkeys(path, probability * flow["size"]))
        return load

    def mean_time(self, flows, paths_of, queue_pairs, samples=4_000):
        """Return the mean time of the busiest link or NIC, if each queue pair draws a path."""
        rng = np.random.default_rng(0)
        load = defaultdict(functools.partial(np.zeros, samples))
        for flow in flows:
            paths = paths_of(flow)
            counts = rng.multinomial(queue_pairs, list(paths.values()), samples)
            for path, count in zip(paths, counts.T, strict=True):
                for link in path:
                    load[link] += count * flow["size"] / queue_pairs
        times = np.max([load[link] / self.rate[link] for link in load], axis=0)
        return times.clip(min=self.nic_time(flows)).mean()

    def nic_time(self, flows):
        load = Counter()
        for flow, end in itertools.product(flows, ("from", "to")):
            load[end, flow[end]] += flow["size"]
        return max(load.values()) / self.tree["nic_rate"]
