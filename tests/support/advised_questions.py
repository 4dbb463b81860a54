"""Small questions whose answers advise a change."""


def job(model, gpus=1, **fields):
    pool = {"name": "a", "gpu": "H100", "nodes": 1, "gpus_per_node": gpus}
    data = {"problem": "heterogeneous_training", "name": "job", "model": model}
    return data | {
        "cluster": {"pools": [pool]},
        "job": {"global_batch": 2, "sequence": 2048} | fields,
    }


# Weights, gradients and AdamW's state take 16 x 8 GB.
NO_MEMORY = job("llama-3-8b")
# Each GPU has one slot, so the busiest expert cannot be replicated.
SLOTS = {
    "problem": "expert_placement",
    "model": {"base": "mixtral-8x7b", "layers": 1},
    "cluster": {"base": "dgx_h100", "nodes": 1},
    "workload": {"synthetic": {"skew": 2.0, "drift": 0.1}},
}
# No link generates as many pairs as `greedy` asks for.
CHAIN = {
    "problem": "entanglement_scheduling",
    "mode": "reservations",
    "topology": {
        "nodes": [{"name": name, "communication_qubits": 2} for name in "abc"],
        "links": [
            {"source": a, "target": b, "length": "10 km", "fidelity": 0.95, "rate": "100 Hz"}
            for a, b in ("ab", "bc")
        ],
    },
    "workload": {
        "demands": [
            {"name": "modest", "src": "a", "dst": "b", "min_fidelity": 0.8, "rate": "5 Hz"},
            {"name": "greedy", "src": "a", "dst": "c", "min_fidelity": 0.8, "rate": "500 Hz"},
        ]
    },
}
