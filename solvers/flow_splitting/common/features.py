"""The optional features of an instance, which a method supports only if it lists them."""

from dataclasses import replace
from enum import Enum

from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.view import View
from planner.solvers.contract import Method


class Feature(Enum):
    """A feature, with its name in a refusal."""

    CORES = "core switches"
    PORT_CHOICE = "the choice among planes"
    PER_TARGET = "routes per target"
    BUDGETS = "subflow budgets"
    PINS = "`pin`"
    BARS = "`constraints` that keep flows off links"
    CAPS = "`constraints` on a link's traffic"


def features_of(view: View) -> list[Feature]:
    """Return the features that an instance uses."""
    fabric = view.fabric
    is_used = {
        Feature.CORES: fabric is not None and fabric.core is not None,
        Feature.PORT_CHOICE: fabric is not None and fabric.port is not None,
        Feature.PER_TARGET: view.per_target,
        Feature.BUDGETS: view.limits is not None,
        Feature.PINS: view.pins is not None,
        Feature.BARS: view.has_bars,
        Feature.CAPS: view.caps is not None,
    }
    return [feature for feature in Feature if is_used[feature]]


def supporting(method: Method, supported: set[Feature]) -> Method:
    """Return the method that refuses all other features, before its own `refuses` is asked."""

    def refuses(instance: FlowSplitting) -> str | None:
        view = instance.view
        for feature in features_of(view):
            if feature not in supported:
                return f"it does not support {feature.value}; use `{most_general_method(view)}`"
        return method.refuses(instance)

    return replace(method, refuses=refuses)


def most_general_method(view: View) -> str:
    """Return the method that supports the most on this kind of topology."""
    if view.caps is not None:
        return "within_caps"

    # By how a flow may be split: in any proportions, not at all, or into equal subflows.
    on_graphs = {"free": "multi_commodity", "whole": "exact_paths", "equal": "equal_paths"}
    return "routing" if view.network is None else on_graphs[view.splitting]
