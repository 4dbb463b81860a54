"""Write the matrix of `flow_splitting/a2av_1024.yaml`: KiB from each host to each other."""

from pathlib import Path

import numpy as np

TOKEN = 14
"""KiB of a token: 7,168 values of two bytes."""


def matrix() -> np.ndarray:
    """Return geometric numbers of tokens, whose mean depends on the rack and host of the expert."""
    rng = np.random.default_rng(2024)
    mean = np.repeat(rng.uniform(1.3, 2.5, 32), 32) * rng.uniform(0.8, 1.2, 1024)
    return (TOKEN * np.minimum(rng.geometric(1 / mean, (1024, 1024)), 18)).astype(np.uint8)


def main(folder: Path) -> None:
    """Write the data file into a folder."""
    np.savez_compressed(folder / "a2av_1024.npz", matrix=matrix())


if __name__ == "__main__":
    main(Path(__file__).parents[1] / "flow_splitting")
