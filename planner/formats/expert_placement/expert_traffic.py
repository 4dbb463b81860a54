"""The traffic of a placement between every pair of GPUs."""

#     from,to,tokens,bytes
#     0,1,250.0,1024000.0
#     1,0,125.0,512000.0

from pathlib import Path
from typing import Any

import numpy as np

from planner.formats.csv_file import write_csv
from planner.formats.expert_placement import maps
from planner.formats.format import Format
from planner.formats.options import Options
from planner.models.base.errors import CapabilityError
from planner.models.expert_placement.costs.exchanges import link_traffic
from planner.models.expert_placement.instance import ExpertPlacement

FORMAT = Format(
    name="expert-traffic",
    summary=(
        "Tokens and bytes sent between each pair of GPUs in the profile, summed over all layers."
    ),
    problems=maps.PROBLEMS,
    suffixes=(".csv",),
    write=f"{__name__}:write",
)


def write(result: Any, instance: ExpertPlacement, path: Path, options: Options) -> list[Path]:
    """Write `from, to, tokens, bytes`; the last is empty where the size of a token is unknown."""
    view = instance.view
    placed = maps.placement_of(result, view, filled=False)
    if instance.runtime_model == "context_coherent" and not view.profile.has_transitions:
        raise CapabilityError("the traffic of this runtime needs a trace or transitions")

    # Each all-to-all exchange contributes a matrix [GPUs, GPUs] of tokens.
    traffic = sum(link_traffic(view, placed, result.plan.shares), np.zeros_like(view.distance))
    token_bytes = (view.model.hidden or 0) * view.model.bytes_per_activation
    gpus = view.working.tolist()

    def row(source: int, target: int, tokens: float) -> tuple[int, int, float, float | None]:
        size = float(tokens * token_bytes) if token_bytes else None
        return gpus[source], gpus[target], float(tokens), size

    rows = (
        row(source, target, tokens)
        for (source, target), tokens in np.ndenumerate(traffic)
        if source != target
    )
    return write_csv(path, ("from", "to", "tokens", "bytes"), rows)
