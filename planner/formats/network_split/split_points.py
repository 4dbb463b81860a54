"""The split point for the given bandwidth, and the best split at every other bandwidth."""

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
    view, names = instance.view, np.array(instance.view.names)

    def sides(local: Any) -> dict[str, Any]:
        parts = {
            "send": names[view.sent(local)],
            "device": names[local][1:],
            "cloud": names[~local],
        }
        return {key: part.tolist() for key, part in parts.items()}

    is_wanted = options.flag("by_bandwidth") or len(view.tail) <= MOST_EDGES
    found = by_bandwidth(instance) if is_wanted else []
    cuts = [{"from_bit_per_s": 8 * rate, **sides(local)} for rate, local in found] or None
    data = sides(result.plan.local(view)) | {"by_bandwidth": cuts}
    return write_file(path, json_text(data) + "\n")
