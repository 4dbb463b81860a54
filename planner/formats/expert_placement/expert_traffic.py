"""The traffic of a placement between every pair of GPUs."""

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
    links = sum(link_traffic(view, placed, result.plan.shares), np.zeros_like(view.distance))
    size, gpus = (view.model.hidden or 0) * view.model.bytes_per_activation, view.working.tolist()
    rows = (
        (gpus[source], gpus[target], float(tokens), float(tokens * size) if size else None)
        for (source, target), tokens in np.ndenumerate(links)
        if source != target
    )
    return write_csv(path, ("from", "to", "tokens", "bytes"), rows)
