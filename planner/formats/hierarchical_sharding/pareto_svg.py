"""A plot of the Pareto front of memory and time."""

from pathlib import Path
from typing import TYPE_CHECKING

from planner.formats.format import Format
from planner.formats.hierarchical_sharding.pareto_csv import chosen_of, front_of
from planner.formats.options import Options
from planner.loading.output import write_file

if TYPE_CHECKING:
    from planner.models.hierarchical_sharding.instance import HierarchicalSharding
    from planner.results.result import Result

FORMAT = Format(
    name="pareto-svg",
    summary="A plot of the memory-time Pareto front, with the chosen plan and the memory limit.",
    problems=("hierarchical_sharding",),
    suffixes=(".svg",),
    write="planner.formats.hierarchical_sharding.pareto_svg:write",
    check="planner.formats.hierarchical_sharding.pareto_csv:check_front",
    options={"title": "title of the plot (default: the instance name and the method)"},
    has_alternatives=True,
)


def write(
    result: "Result", instance: "HierarchicalSharding", path: Path, options: Options
) -> list[Path]:
    """Write the picture; raises `CapabilityError` where the front is not known."""
    from planner.pictures.hierarchical_sharding import pareto
    from planner.pictures.style import styled

    front, chosen = front_of(instance), chosen_of(result, instance)
    with styled():
        picture = pareto(instance.view, front, (chosen.memory, chosen.time) if chosen else None)
    picture.title = options.text("title", f"{result.instance.name}: {result.method}")
    return write_file(path, picture.file("svg"))
