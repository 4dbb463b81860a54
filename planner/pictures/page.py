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
"""The bytes of SVG that the pictures of a report share equally, so that it stays below 2 MB."""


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
    banner: str | None = None,
) -> Report:
    """Return a report with the pictures that `draw` returns.

    Its parts are, in order:

    1. The `banner` of an outdated result, the headline, the `comparison` and the warnings.
    2. The first `opening` pictures, and the description.
    3. The answer of the `outline`, if there is one, and the `leading` sections.
    4. The other pictures.
    5. The sections on the basis of the `outline`, and the other `sections`.
    """
    try:
        pictures = draw()
    except Exception as error:  # A picture that fails must not hide the plan.
        pictures = [Undrawn("pictures", error)]
    drawn = [_rendered(picture, PICTURE_BYTES // len(pictures)) for picture in pictures]

    templates = jinja2.Environment(
        loader=jinja2.PackageLoader("planner.pictures", "."),
        autoescape=True,
        trim_blocks=True,
        undefined=jinja2.StrictUndefined,
    )
    text = templates.get_template("report.html").render(
        title=title,
        kind=kind,
        banner=banner,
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


def _rendered(picture: Picture, max_bytes: int) -> tuple[Picture, Any, Section]:
    """Return a picture with its HTML and its table. An SVG above `max_bytes` becomes a PNG."""
    try:
        image = Markup("" if isinstance(picture, Undrawn) else picture.svg())
    except Exception as error:  # Matplotlib does most of its work only now.
        picture = Undrawn(picture.name, error)
        image = Markup()

    if len(image) > max_bytes:
        file = io.BytesIO()
        picture.figure.savefig(file, format="png", dpi=96)
        pixels = base64.b64encode(file.getvalue()).decode()
        tag = Markup('<img alt="{}" src="data:image/png;base64,{}">')
        image = tag.format(picture.title, pixels)
    return picture, image, Section(picture.title, *picture.cells())
