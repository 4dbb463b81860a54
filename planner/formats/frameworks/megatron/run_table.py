"""A logged run as a CSV table for `planner import training-runs`, shortened here.

gpu,gpus_per_node,sequence,nic_gbps,iteration_time_s,layers,hidden,tensor,pipeline
H100,8,4096,400.0,13.52,32,4096,2,1
"""

import csv
import io

from planner.formats.frameworks.configuration import Setup
from planner.formats.frameworks.megatron.flags import FLAGS
from planner.loading.data_files.cells import as_text_cell
from planner.models.heterogeneous_training.input.machines import Cluster

_FEATURES = {"experts", "latent_attention", "window", "head_size", "prediction_layers"}
"""The features of a model for which the table has columns."""
_GIGABITS_PER_BYTE = 8e-9


def run_table(setup: Setup, pools: tuple[Cluster, ...], seconds: float) -> str | None:
    """Return a header and one row; `None` for a run that a row cannot describe."""
    model, layout = setup.model, setup.layout
    pool = pools[0]
    has_other_features = bool(model.features.keys() - _FEATURES)
    has_unequal_chunks = len(set(setup.chunks)) > 1
    if has_other_features or has_unequal_chunks or len(pools) > 1:
        return None

    row: dict[str, object] = {
        "gpu": pool.gpu.name,
        "gpus_per_node": pool.gpus_per_node,
        "sequence": setup.sequence,
    }
    if pool.nics:
        # The column holds one GPU's share of the node's fastest network.
        node_bandwidth = max(nic.count * nic.bandwidth for nic in pool.nics)
        row["nic_gbps"] = round(_GIGABITS_PER_BYTE * node_bandwidth / pool.gpus_per_node, 3)
    row["iteration_time_s"] = round(seconds, 4)

    # The other columns are named after the fields of the model, the recipe and the layout.
    fields = dict(model) | dict(layout.recipe) | vars(layout)
    columns = FLAGS["columns"].split()
    row |= {name: value for name, value in fields.items() if name in columns}

    cells: dict[str, object] = {}
    for name, value in row.items():
        if value not in (None, ()):
            cells[name] = " ".join(map(str, value)) if isinstance(value, tuple) else value

    values = [as_text_cell(cell) if isinstance(cell, str) else cell for cell in cells.values()]
    file = io.StringIO()
    csv.writer(file, lineterminator="\n").writerows([cells.keys(), values])
    return file.getvalue()
