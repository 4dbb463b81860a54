"""Instances with random requests, and a discrete-event simulation that shares no planner code."""

import heapq
import itertools
import random

import networkx as nx


def requests(links, *callers, **topology):
    """Return an instance; links are (a, b) or (a, b, km)."""
    links = [{"a": a, "b": b, "length": f"{km[0] if km else 5} km"} for a, b, *km in links]
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "name": "requests",
        "topology": {"links": links, **topology},
        "workload": {"kind": "requests", "callers": list(callers or [{}])},
    }


def simulate(links, memories, size, hours, arrival_rate=None, seed=0):
    """Return the grants per hour of one caller per router, with the default times."""
    rng, graph, free, order = random.Random(seed), nx.Graph(), dict(memories), itertools.count()
    graph.add_weighted_edges_from(links)
    paths = dict(nx.all_pairs_dijkstra_path(graph))
    events, granted = [], 0

    def call(now, source):
        path = paths[source][rng.choice([node for node in graph if node != source])]
        wait = rng.expovariate(arrival_rate) if arrival_rate else rng.uniform(1, 1.9)
        heapq.heappush(events, (now + wait, next(order), path, 0))

    for source in graph:
        call(0, source)
    while events[0][0] < 3600 * hours:
        now, _, path, released = heapq.heappop(events)
        holders, wanted = path + path[1:-1], rng.randint(*size)
        if released:
            for node in holders:
                free[node] += released
        elif all(free[node] >= wanted * holders.count(node) for node in path):
            granted += 1
            for node in holders:
                free[node] -= wanted
            heapq.heappush(events, (now + rng.uniform(10, 20), next(order), path, wanted))
        elif not arrival_rate:
            heapq.heappush(events, (now + 1, next(order), path, 0))
        if (not released) if arrival_rate else released:
            call(now, path[0])
    return granted / hours
