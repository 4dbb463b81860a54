"""The split point for the given bandwidth, and the best split at every other bandwidth."""

# An example. `send` lists the tensors that are uploaded.
#
#     {"send": ["a"], "device": ["a"], "cloud": ["b"], "by_bandwidth": [
#         {"from_bit_per_s": 0.0, "send": [], "device": ["a", "b"], "cloud": []},
#         {"from_bit_per_s": 8000000.0, "send": ["a"], "device": ["a"], "cloud": ["b"]}]}

from pathlib import Path
from typing import Any

import numpy as np

from planner.formats.format import Format
from planner.formats.json_text import json_text
from planner.formats.options import Options
from planner.loading.output import write_file
from planner.models.base.errors import CapabilityError

FORMAT = Format(
    name="split-points",
    summary=(
        "The layers on each side, the tensors sent, and the fastest split at each "
        "bandwidth, as JSON."
    ),
    problems=("network_split",),
    suffixes=(".json",),
    write=f"{__name__}:write",
    options={
        "by_bandwidth": (
            "`true` lists the split at each bandwidth even above 3,000 edges, which is slow"
        )
    },
)


def write(result: Any, instance: Any, path: Path, options: Options) -> list[Path]:
    """Write the split; raises `CapabilityError` where there is none that can run."""
    from planner.solvers.network_split.min_cut import MOST_EDGES, by_bandwidth

    if result.value is None or result.violations:
        raise CapabilityError("the result has no feasible split; solve with `auto`")

    view = instance.view
    names = np.array(view.names)

    def sides(local: Any) -> dict[str, Any]:
        """Describe a split; `local` marks the nodes on the device, the first being the input."""
        return {
            "send": names[view.sent(local)].tolist(),
            "device": names[local][1:].tolist(),
            "cloud": names[~local].tolist(),
        }

    # Listing all bandwidths is slow on a graph with many edges, so there it must be asked for.
    splits = None
    if options.flag("by_bandwidth") or len(view.tail) <= MOST_EDGES:
        splits = [
            {"from_bit_per_s": 8 * bytes_per_second, **sides(local)}
            for bytes_per_second, local in by_bandwidth(instance)
        ]

    data = sides(result.plan.local(view)) | {"by_bandwidth": splits}
    return write_file(path, json_text(data) + "\n")
