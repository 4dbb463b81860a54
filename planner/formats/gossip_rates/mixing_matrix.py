"""The matrix of one synchronous averaging step, as numpy arrays.

W = I - h L is symmetric, and its rows sum to 1; for `fdla` and `fmmc` it is I - L(weights). The
file has `matrix` up to 2,000 workers, beyond that `data`, `indices`, `indptr` and `shape` of a
sparse matrix by rows, and in any case `nodes` (the names) and `step` (h). For a plan of rates,
a warning compares the convergence factor with that of Metropolis weights.
"""

from pathlib import Path
from typing import IO, TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.options import Options
from planner.loading.output import write_file

if TYPE_CHECKING:
    from planner.models.gossip_rates.instance import GossipRates
    from planner.results.result import Result

FORMAT = Format(
    name="mixing-matrix",
    summary=(
        "The mixing matrix W = I - h L and the node names as .npz; in CSR form above 2,000 nodes."
    ),
    problems=("gossip_rates",),
    suffixes=(".npz",),
    write="planner.formats.gossip_rates.mixing_matrix:write",
    check="planner.formats.gossip_rates.gossip.planned:planned",
    options={
        "step": (
            "step size h, as a fraction of the largest that keeps W >= 0; at most 1 (default: 0.5)"
        )
    },
)
DENSE = 2_000
"""Up to so many nodes the whole matrix is written."""


def write(result: "Result", instance: "GossipRates", path: Path, options: Options) -> list[Path]:
    """Write W, symmetric with rows that sum to 1; for `fdla` and `fmmc` it is I - L(weights)."""
    import numpy as np

    from planner.formats.gossip_rates.gossip.planned import planned
    from planner.formats.gossip_rates.gossip.weights import averaging, step_of

    found = planned(result, instance)
    step = step_of(found, options)
    matrix = averaging(found, step)
    names = np.array(found.names)

    def fill(file: IO[bytes]) -> None:
        if found.view.nodes <= DENSE:
            np.savez_compressed(file, matrix=matrix.toarray(), nodes=names, step=step)
        else:
            parts = {"data": matrix.data, "indices": matrix.indices, "indptr": matrix.indptr}
            np.savez_compressed(file, nodes=names, step=step, shape=matrix.shape, **parts)

    return write_file(path, fill)
