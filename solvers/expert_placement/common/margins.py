"""The relative differences between placements from which one is preferred to another."""

import math

from planner.models.expert_placement.input.fields import MOVE_PRICE
from planner.models.expert_placement.view import View

TIE = 0.005
"""Relative difference on held-out steps that is always a tie even if its noise is unknown."""
NOTABLE_GAIN = 0.02
"""Share of the cost that another number of slots, or EPLB's many moves, must save."""


def min_saving(view: View) -> float:
    """Return the share of the plan's time that EPLB must save to win despite its moves."""
    migration = view.fields.migration
    if not migration or not view.move_price:
        return TIE

    # A price that the user has chosen is not overruled.
    has_default_price = migration.relative_price == MOVE_PRICE and not migration.price
    return NOTABLE_GAIN if has_default_price else math.inf
