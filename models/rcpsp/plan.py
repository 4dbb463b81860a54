"""The plan of a project: when each activity starts, and in which mode."""

from typing import Literal

from planner.models.base.arrays import Integers
from planner.models.base.artefacts import Plan


class SchedulePlan(Plan):
    """One start per activity, in the order of the instance."""

    kind: Literal["schedule"] = "schedule"
    start: Integers
    """First period of each activity, counted from 0."""


class ModesPlan(Plan):
    """One start and one mode per activity, in the order of the instance."""

    kind: Literal["modes"] = "modes"
    start: Integers
    """First period of each activity, counted from 0."""
    mode: Integers
    """Index in each activity's `modes`, from 0; 0 for an activity without modes."""


RcpspPlan = SchedulePlan | ModesPlan
PLANS = (SchedulePlan, ModesPlan)
