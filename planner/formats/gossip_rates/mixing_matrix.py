"""The matrix of one synchronous averaging step, as numpy arrays.

W = I - h L is symmetric, and its rows sum to 1; for `fdla` and `fmmc` it is I - L(weights). The
file has `matrix` up to 2,000 workers, beyond that `data`, `indices`, `indptr` and `shape` of a
sparse matrix by rows, and in any case `nodes` (the names) and `step` (h). For a plan of rates,
a warning compares the convergence factor with that of Metropolis weights.
"""

# For two workers, `numpy.load` gives:
#
#     matrix = [[0.5, 0.5], [0.5, 0.5]], nodes = ["w0", "w1"], step = 1.0

from pathlib import Path
from typing import IO, TYPE_CHECKING

from planner.formats.accounting import note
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
MAX_DENSE_NODES = 2_000
"""Up to so many nodes the whole matrix is written."""


def write(result: "Result", instance: "GossipRates", path: Path, options: Options) -> list[Path]:
    """Write W, symmetric with rows that sum to 1; for `fdla` and `fmmc` it is I - L(weights)."""
    import numpy as np

    from planner.formats.gossip_rates.gossip.planned import planned
    from planner.formats.gossip_rates.gossip.weights import averaging_matrix, step_size

    solution = planned(result, instance)
    step = step_size(solution, options)
    matrix = averaging_matrix(solution, step)
    names = np.array(solution.names)

    def fill(file: IO[bytes]) -> None:
        if solution.view.nodes <= MAX_DENSE_NODES:
            np.savez_compressed(file, matrix=matrix.toarray(), nodes=names, step=step)
        else:
            csr_arrays = {"data": matrix.data, "indices": matrix.indices, "indptr": matrix.indptr}
            np.savez_compressed(file, nodes=names, step=step, shape=matrix.shape, **csr_arrays)

    if path.suffix not in ("", ".npz"):
        note(f"{path.name} is in numpy's .npz format, whatever its name suggests.")
    return write_file(path, fill)
