"""A logged run as a table for `planner import training-runs`."""

import csv
import io

from planner.formats.frameworks.configuration import Setup
from planner.formats.frameworks.megatron.arguments import FLAGS
from planner.models.heterogeneous_training.input.machines import Cluster

_FEATURES = {"experts", "latent_attention", "window", "head_size", "prediction_layers"}
"""Those of a model for which the table has columns."""


def run_table(setup: Setup, pools: tuple[Cluster, ...], seconds: float) -> str | None:
    """Return a header and one row; `None` for a run that a row cannot describe."""
    model, layout, pool = setup.model, setup.layout, pools[0]
    if model.features.keys() - _FEATURES or len(set(setup.chunks)) > 1 or len(pools) > 1:
        return None
    row: dict[str, object] = {
        "gpu": pool.gpu.name,
        "gpus_per_node": pool.gpus_per_node,
        "sequence": setup.sequence,
    }
    if pool.nics:
        fastest = max(nic.count * nic.bandwidth for nic in pool.nics)
        row["nic_gbps"] = round(8e-9 * fastest / pool.gpus_per_node, 3)
    row["iteration_time_s"] = round(seconds, 4)
    fields = dict(model) | dict(layout.recipe) | vars(layout)
    row |= {name: value for name, value in fields.items() if name in FLAGS["columns"].split()}
    row = {name: value for name, value in row.items() if value not in (None, ())}
    cells = {name: " ".join(map(str, x)) if isinstance(x, tuple) else x for name, x in row.items()}
    file = io.StringIO()
    csv.writer(file, lineterminator="\n").writerows([cells, cells.values()])
    return file.getvalue()
