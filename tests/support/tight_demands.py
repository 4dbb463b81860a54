"""Single quantum demands that fit only with a well-chosen length of generation, or slot."""

from itertools import pairwise


def chain(links, link, demand, qubits=(1, 3), **hardware):
    """Return a demand across a chain; `link` and `demand` are (fidelity, Hz)."""
    names = "abcde"[: links + 1]
    communication, storage = qubits
    link_fidelity, link_rate = link
    fidelity, rate = demand
    wanted = {"from": "a", "to": names[-1], "min_fidelity": fidelity, "rate": f"{rate} Hz"}
    return {
        "problem": "entanglement_scheduling",
        "schema_version": 2,
        "topology": {
            "links": [list(ends) for ends in pairwise(names)],
            "communication_qubits": communication,
            "storage_qubits": storage,
        },
        "hardware": {
            "capabilities": [{"fidelity": link_fidelity, "rate": f"{link_rate} Hz"}],
            **hardware,
        },
        "workload": {"demands": [wanted]},
    }


def for_latency(length, data):
    return data | {"objective": "latency", "topology": data["topology"] | {"length": length}}


DISTILLED = {
    "one_link": chain(1, (0.9, 200), (0.92, 29.5)),
    "no_storage": chain(1, (0.85, 50), (0.875, 15), qubits=(2, 0)),
    "noisy_swap": chain(2, (0.93, 200), (0.87, 5), swap_error=0.01),
    "two_qubits": chain(2, (0.93, 200), (0.885, 8.5), qubits=(2, 2), swap_error=0.01),
    "good_links": chain(2, (0.95, 200), (0.91, 4.3)),
}
"""Their rates need a length between two of the lengths that are always tried."""
DISTILLED["noisy_swap"]["topology"]["length"] = "10 km"

FAST = {
    "fast_repeater": for_latency(
        "1 km",
        chain(2, (0.97, 20_000), (0.9, 1000), (2, 0), swap="10 us", communication_time="5 ms"),
    ),
    "fast_chain": for_latency(
        "100 m",
        chain(3, (0.98, 50_000), (0.88, 2000), (2, 0), swap="2 us", communication_time="2 ms"),
    ),
}
"""Their pairs would decohere within a few slots of 100 us."""
