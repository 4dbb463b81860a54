"""Writes the synthetic routing beside the instances of `instances/expert_placement`."""

from pathlib import Path

import numpy as np

from planner.models.expert_placement.variants.samples import synthetic_trace

FOLDER = Path(__file__).parents[1] / "expert_placement"


def main() -> None:
    """Write two traces, and the loads of five steps."""
    rng = np.random.default_rng(0)
    mixtral = synthetic_trace(rng, (2000, 32, 1), 8, skew=0.15, affinity=0.95, rank=16)
    np.savez_compressed(FOLDER / "mixtral_trace.npz", trace=mixtral.astype(np.uint8))
    olmoe = synthetic_trace(rng, (3000, 2, 8), 64, skew=0.8)
    np.savez_compressed(FOLDER / "olmoe_trace.npz", trace=olmoe.astype(np.uint8))
    # Popularities are log-normal, and drift by a tenth from step to step.
    shares = rng.lognormal(0.0, 0.7, (58, 256)) * rng.lognormal(0.0, 0.1, (5, 58, 256))
    loads = rng.multinomial(8 * 4096, shares / shares.sum(axis=2, keepdims=True))
    np.savez_compressed(FOLDER / "deepseek_loads.npz", loads=loads.astype(np.uint16))


if __name__ == "__main__":
    main()
