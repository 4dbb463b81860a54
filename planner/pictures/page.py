"""Reports: one HTML file without script or request, light and dark, for screen and paper."""

import base64
import html
import io
from collections.abc import Callable, Sequence
from typing import Any

import jinja2
from markupsafe import Markup

from planner.models.base.evaluation import PlanWarning
from planner.pictures.picture import Picture, Undrawn
from planner.results.outline import TEXT_BYTES, Outline, Section

PICTURE_BYTES = 1_400_000
"""For all pictures of a report, which stays below 2 MB."""


class Report(str):
    """The HTML of a report; notebooks show it."""

    __slots__ = ()

    def _repr_html_(self) -> str:
        frame = 'sandbox title="Report" style="width: 100%; height: 48em; border: 0"'
        return f'<iframe {frame} srcdoc="{html.escape(self)}"></iframe>'


def page(
    *,
    title: str,
    kind: str,
    headline: str,
    description: str | None,
    leading: Sequence[Section],
    draw: Callable[[], Sequence[Picture]],
    sections: Sequence[Section],
    comparison: Section | None = None,
    warnings: Sequence[PlanWarning | str] = (),
    outline: Outline | None = None,
    opening: int = 0,
) -> Report:
    """Return a report.

    In order: headline, `comparison`, warnings, the first `opening` pictures of `draw`,
    description, the `leading` sections, the other pictures and the other sections. An `outline`
    adds its answer before `leading`, and its basis after the pictures.
    """
    try:
        pictures = draw()
    except Exception as error:  # A picture that fails must not hide the plan.
        pictures = [Undrawn("pictures", error)]
    drawn = [_drawn(each, PICTURE_BYTES // len(pictures)) for each in pictures]
    templates = jinja2.Environment(
        loader=jinja2.PackageLoader("planner.pictures", "."),
        autoescape=True,
        trim_blocks=True,
        undefined=jinja2.StrictUndefined,
    )
    text = templates.get_template("report.html").render(
        title=title,
        kind=kind,
        headline=headline,
        description=description,
        comparison=comparison,
        leading=leading,
        warnings=[str(each) for each in warnings],
        pictures=drawn,
        opening=opening,
        sections=[*(outline.basis if outline else ()), *sections],
        outline=outline,
        most=TEXT_BYTES,
    )
    return Report(text)


def _drawn(picture: Picture, most: int) -> tuple[Picture, Any, Section]:
    try:
        image = Markup("" if isinstance(picture, Undrawn) else picture.svg())
    except Exception as error:  # Matplotlib does most of its work only now.
        picture, image = Undrawn(picture.name, error), Markup()
    if len(image) > most:
        file = io.BytesIO()
        picture.figure.savefig(file, format="png", dpi=96)
        pixels = base64.b64encode(file.getvalue()).decode()
        image = Markup('<img alt="{}" src="data:image/png;base64,{}">').format(
            picture.title, pixels
        )
    return picture, image, Section(picture.title, *picture.cells())
