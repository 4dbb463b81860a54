"""Puts a plot on the same scales as the plot that it is compared with."""

import re

from matplotlib.axes import Axes
from matplotlib.axis import Axis
from matplotlib.colorbar import Colorbar
from matplotlib.figure import Figure
from matplotlib.ticker import LogLocator, MaxNLocator

_UNIT = re.compile(r"\s*\([^()]*\)$")
"""The unit at the end of a label, as in `Time (ms)`."""


def share_axes(figure: Figure, other: Figure) -> None:
    """Widen every scale of `figure` to hold the matching one of `other`.

    Panels and colour bars are matched by position. Widening each of two plots by a copy of the
    other gives both the same ranges, ticks and units. `other` hands over its ticks, so it cannot be
    rendered afterwards. An axis of categories, or one whose match shows another quantity, is kept.
    """
    bar_pairs = list(zip(_colour_bars(figure), _colour_bars(other), strict=False))
    for bar, other_bar in bar_pairs:
        if _quantity(bar.ax.yaxis) == _quantity(other_bar.ax.yaxis):
            _share_colours(figure, bar, other_bar)

    for panel, other_panel in zip(figure.axes, other.axes, strict=False):
        is_colour_bar = any(panel is bar.ax for bar, _ in bar_pairs)
        if not panel.axison or is_colour_bar:  # `axison` is false if a panel's axes are hidden.
            continue
        if not (_is_excerpt(panel) or _is_excerpt(other_panel)):
            _share(panel.xaxis, other_panel.xaxis)
        _share(panel.yaxis, other_panel.yaxis)


def _is_excerpt(panel: Axes) -> bool:
    """Return whether a panel is one of several windows on a timeline.

    Only its own window is drawn, so a wider range would look like idle time.
    """
    # Such windows are panels with the same x label that start at different values.
    label = panel.get_xlabel()
    starts = {each.get_xlim()[0] for each in panel.figure.axes if each.get_xlabel() == label}
    return len(starts) > 1


def _share(axis: Axis, other: Axis) -> None:
    """Widen `axis` to both ranges, with the scale and ticks of the one that reaches further."""
    # An axis counts as numeric if matplotlib places its ticks; categories have fixed ticks.
    is_numeric = all(
        isinstance(each.get_major_locator(), MaxNLocator | LogLocator) for each in (axis, other)
    )
    if not is_numeric or _quantity(axis) != _quantity(other):
        return

    ends = (*axis.get_view_interval(), *other.get_view_interval())
    is_log = "log" in (axis.get_scale(), other.get_scale())
    if is_log and min(ends) <= 0:
        # Only the linear one reaches zero, so its scale is the common one.
        takes_theirs = axis.get_scale() == "log"
    else:
        takes_theirs = _extent(other) > _extent(axis)

    assert axis.axes is not None
    name = "x" if axis is axis.axes.xaxis else "y"
    if takes_theirs:
        if axis.get_scale() != other.get_scale():
            axis.axes.set(**{f"{name}scale": other.get_scale()})
        _take_ticks(axis, other)
    limits = sorted((min(ends), max(ends)), reverse=bool(axis.get_inverted()))
    axis.axes.set(**{f"{name}lim": limits})


def _share_colours(figure: Figure, bar: Colorbar, other: Colorbar) -> None:
    """Widen a colour bar of `figure`, and all marks with its range, to both ranges."""
    old_range = bar.mappable.get_clim()
    ends = (*old_range, *other.mappable.get_clim())

    # Changing the range redraws the bar, which resets its ticks, so these are saved first.
    larger = max(bar.ax.yaxis, other.ax.yaxis, key=_extent)
    locator = larger.get_major_locator()
    formatter = larger.get_major_formatter()
    label = larger.get_label_text()

    for panel in figure.axes:
        for marks in (*panel.images, *panel.collections):
            if panel is not bar.ax and marks.get_clim() == old_range:
                marks.set_clim(min(ends), max(ends))

    bar.locator = locator
    bar.formatter = formatter
    bar.set_label(label)


def _colour_bars(figure: Figure) -> list[Colorbar]:
    marks = (each for panel in figure.axes for each in (*panel.images, *panel.collections))
    return [each.colorbar for each in marks if each.colorbar is not None]


def _take_ticks(axis: Axis, other: Axis) -> None:
    axis.set_major_locator(other.get_major_locator())
    axis.set_minor_locator(other.get_minor_locator())
    axis.set_major_formatter(other.get_major_formatter())
    axis.set_label_text(other.get_label_text())


def _quantity(axis: Axis) -> str:
    """Return the label of an axis without its unit, which depends on the size of the values."""
    return _UNIT.sub("", axis.get_label_text())


def _extent(axis: Axis) -> tuple[float, str, str]:
    """Return a sort key: the largest magnitude on an axis, then scale and label to break ties."""
    largest = max(abs(end) for end in axis.get_view_interval())
    return largest, axis.get_scale(), axis.get_label_text()
