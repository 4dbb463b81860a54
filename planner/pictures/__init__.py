"""Plots of results, drawn with matplotlib.

Each problem has a module `<problem>.py` whose `pictures(result)` returns its plots, the most
informative first; `rcpsp.py` is an example. A plot is drawn on a `style.canvas` with the helpers in
`charts`, `grids`, `gantt` and `network`, and becomes a `Picture` with a caption and a table.
"""

import importlib
import importlib.util
from typing import TYPE_CHECKING

from planner.catalog import get

if TYPE_CHECKING:
    from planner.pictures.picture import Picture
    from planner.results.result import Result


def pictures_of(result: "Result", *, every: bool = False) -> "tuple[Picture, ...]":
    """Return the pictures of a result; raises `InputError` if data files of the instance are gone.

    Beside `pictures`, a problem's module may define `infeasible_pictures` for a result without a
    plan, and `all_pictures`. The latter is used with `every`, and includes the plots that reports
    leave out because they show little.
    """
    module_name = get(result.problem).pictures or f"{__name__}.{result.problem}"
    has_plan = result.plan is not None and result.value is not None
    if not (has_plan or result.is_infeasible) or importlib.util.find_spec(module_name) is None:
        return ()

    from planner.pictures.style import styled  # Importing matplotlib is slow.

    module = importlib.import_module(module_name)
    if not has_plan:
        draw = getattr(module, "infeasible_pictures", None)
    elif every:
        draw = getattr(module, "all_pictures", module.pictures)
    else:
        draw = module.pictures

    with styled():
        return tuple(draw(result)) if draw else ()
