"""Seeded oversubscribed leaves and pods, with unequal sizes and nodes out of leaf order."""

import random


def random_switches(seed: int, gpus_per_node: int) -> list[dict[str, object]]:
    """Return the field `switches`; equal seeds name the same switches."""
    rng = random.Random(seed)
    rates = [f"{0.2 * 50 ** rng.random():.3f} GB/s" for _ in range(3)]
    return [
        {
            "tier": tier,
            "name": f"s{at}",
            "gpus": gpus_per_node * rng.randint(1, most),
            "uplinks": rates[at],
        }
        for tier, most in (("leaf", 2), ("pod", 3))
        for at in rng.choice([[0], [0, 1, 2], [0, 1, 0]])
    ]
