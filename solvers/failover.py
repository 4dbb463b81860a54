"""The result of a solver package's optional hook `failover(instance, plan)`."""

from collections.abc import Callable
from typing import Any, NamedTuple

from planner.models.base.artefacts import Plan
from planner.models.base.instance import Instance


class Failover(NamedTuple):
    """How a deployed plan reacts to failures, until someone plans again."""

    assumption: str
    """A clause that describes this reaction, which the answer of a study quotes."""
    after: Callable[[Any], tuple[Instance, Plan]]
    """Maps a feasible instance with failed parts to the instance and the plan to evaluate."""
