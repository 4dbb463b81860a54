"""Seeded quantum networks whose nodes have several qubits, and more demands than they can serve."""

import itertools
import random


def question(rng, links, users, demands, qubits, objective):
    listed = [
        {
            "from": a,
            "to": b,
            "min_fidelity": rng.choice([0.75, 0.8, 0.85]),
            "rate": f"{rng.choice([4, 6, 10, 20])} Hz",
            "weight": rng.choice([1, 2, 5, 10]),
        }
        for a, b in rng.sample(list(itertools.combinations(users, 2)), demands)
    ]
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "objective": objective,
        "topology": {"links": links, "communication_qubits": qubits, "storage_qubits": qubits},
        "hardware": {"storage_time": "2 s"},
        "workload": {"demands": listed},
    }


def link(a, b, fidelity, hertz):
    return {"a": a, "b": b, "fidelity": fidelity, "rate": f"{hertz} Hz"}


def switch(seed, demands=18):
    """Return seven users of one hub."""
    rng = random.Random(seed)
    links = [link(user, "hub", 0.97, rng.choice([100, 200, 400])) for user in "abcdefg"]
    return question(rng, links, "abcdefg", demands, qubits=2, objective="weight")


def cities(seed, demands=16):
    """Return three cities with three users each, and slow links to a core."""
    rng = random.Random(seed)
    users = [f"{city}{number}" for city in "xyz" for number in range(3)]
    links = [link("core", city, 0.97, rng.randint(100, 160)) for city in "xyz"]
    links += [link(user[0], user, 0.99, 400) for user in users]
    return question(rng, links, users, demands, qubits=3, objective="throughput")
