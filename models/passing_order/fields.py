"""What a user writes: robots, their paths, and the rules of the places."""

from typing import Annotated, Literal

from pydantic import Field

from planner.models.base.instance import Instance
from planner.models.base.quantities import DURATION, Quantity
from planner.models.base.record import Count, Name, Record

Time = Annotated[float, Field(ge=0, le=1e6), Quantity(DURATION)]


class Visit(Record):
    """One leg of a path."""

    places: tuple[Name, ...] = ()
    """What the robot occupies meanwhile; nothing where it is in nobody's way."""
    time: Time
    """How long the leg takes without waiting. All times count in whole microseconds."""
    planned: Time | None = None
    """When the path planner lets it begin. Gives the order to start from, and limits nothing."""


class Robot(Record):
    """A robot and its fixed path."""

    name: Name
    """What plans call it."""
    start: Time = 0.0
    """When it can begin its path."""
    starts_inside: bool = False
    """Whether it stands in the places of its first visit from time 0 on."""
    ends_inside: bool = False
    """Whether it remains in the places of its last visit for good."""
    path: Annotated[tuple[Visit, ...], Field(min_length=1)]
    """Its visits in order. It has arrived at the end of the last."""


class Place(Record):
    """A place that holds more than one robot at a time."""

    following: bool = False
    """A one-way lane: robots enter and leave in the same order, `headway` apart."""
    robots: Count = 1
    """How many it holds, in any order."""


class Fields(Instance):
    """The fields of an instance."""

    problem: Literal["passing_order"]
    schema_version: Literal[1]
    robots: Annotated[tuple[Robot, ...], Field(min_length=1)]
    """The fleet."""
    places: dict[Name, Place] = Field(default={})
    """Lanes and halls by name; every other place holds one robot at a time."""
    clearance: Time = 0.0
    """From one robot's leaving to the entry of the one that takes its room."""
    own_clearance: bool | None = None
    """Whether a robot that re-enters a hall takes a second space there until its own clearance is
    over. Unless given, loading sets it to `false` wherever it matters."""
    headway: Time = 0.0
    """Between two robots at either end of a lane."""
    waiting: Literal["inside", "between"] = "inside"
    """Whether a robot that waits blocks the places it is in, or steps aside between visits."""
    swaps: bool = True
    """Whether two robots may exchange exclusive places in no time; a `clearance` forbids it too."""
    objective: Literal["mean_arrival", "makespan"] = "mean_arrival"
    """The mean of the arrivals, or the last."""
