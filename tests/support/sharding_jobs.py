"""Seeded jobs of hierarchical sharding, on machines and models of the catalog."""

import random

GIGABYTES = {"frontier": 64, "dgx_h100": 80, "dgx_a100": 80, "p4d.24xlarge": 40}
BILLIONS = {
    "qwen3-4b": 4,
    "llama-2-7b": 7,
    "llama-3-8b": 8,
    "llama-2-13b": 13,
    "gpt-neox-20b": 20,
    "qwen3-32b": 32,
    "llama-2-70b": 70,
}


def seeded_job(seed, state_share=None):
    """Return a job whose fully sharded state takes at most `state_share` of the memory.

    By default, odd seeds are tight in memory.
    """
    rng = random.Random(seed)
    machine = rng.choice(list(GIGABYTES))
    model = rng.choice(list(BILLIONS)[2:] if seed % 2 else list(BILLIONS))
    state_share = state_share or (0.5 if seed % 2 else 0.1)
    nodes = 1 + int(18 * BILLIONS[model] / (8 * GIGABYTES[machine] * state_share))
    batch = 8 * nodes * rng.choice([1, 2, 4, 8])
    return {
        "problem": "hierarchical_sharding",
        "name": f"seed {seed}",
        "cluster": {"base": machine, "nodes": nodes},
        "model": model,
        "job": {"sequence": rng.choice([1024, 2048, 4096]), "global_batch": batch},
    }
