"""The array form of a problem's plans: what a problem declares for `planner.evaluator`.

Users who write their own search need to evaluate many plans quickly. An `ArrayForm` encodes each
plan of one instance as a numpy array of a fixed shape, and scores a whole stack of them at once.
"""

from abc import ABC, abstractmethod
from collections.abc import Hashable, Mapping, Sequence
from typing import Any, NamedTuple

from numpy.typing import NDArray

from planner.models.base.arrays import BoolArray, FloatArray
from planner.models.base.artefacts import Plan


class Scores(NamedTuple):
    """The first objective and the feasibility of each plan of a stack."""

    value: FloatArray
    """In base units, as `Result.value`; NaN where that is `None`."""
    feasible: BoolArray


class ArrayForm(ABC):
    """The plans of one instance as arrays of one shape, with their vectorised evaluation.

    The constructor takes the instance, and then a plan if `needs_plan`. It does all the work that
    does not depend on the array, and raises `CapabilityError` for an instance without such a form.
    Arrays reach the methods finite, of the right shape and type, and within `limits`.
    """

    quantity: str
    """What an entry means, with its unit."""
    axes: Mapping[str, Sequence[Hashable]]
    """Name and labels of each axis of one plan, in the user's names and order."""
    work_size: int
    """Entries per plan in the largest temporary array; it limits the plans scored at once."""
    limits: tuple[float, float] = (0, float("inf"))
    """The range outside which an entry describes no plan, not even an infeasible one."""
    is_integer: bool = False
    needs_plan: bool = False
    """Whether the choices that the array leaves out are taken from a plan."""

    @classmethod
    def for_instance(cls, instance: Any) -> type["ArrayForm"]:
        """Return the form of an instance's plans, where a problem has several."""
        return cls

    @abstractmethod
    def score(self, plans: NDArray[Any]) -> Scores:
        """Evaluate `plans[plan, *axes]` as `evaluate` does each one."""

    @abstractmethod
    def plan(self, array: NDArray[Any]) -> Plan:
        """Return the plan that `array[*axes]` describes."""

    @abstractmethod
    def array(self, plan: Any) -> NDArray[Any]:
        """Return a plan's array; raises `CapabilityError` if no array describes it."""

    def meets(self, rule: Any, plans: NDArray[Any]) -> BoolArray:
        """Return which of `plans[plan, *axes]` meet a `Rule`, for problems with `constraints`."""
        raise NotImplementedError

    def from_native(self, given: Any) -> Any:
        """Convert another usual form of plans, such as a mixing matrix; return others unchanged."""
        return given
