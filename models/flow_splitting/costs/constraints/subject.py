"""What the rules need of a flow instance, whose view is itself built from them."""

from typing import Any, Protocol

from planner.models.flow_splitting.costs.constraints.passages import Passages
from planner.models.flow_splitting.costs.constraints.switches import Switches
from planner.models.flow_splitting.input.workload import Workload
from planner.models.flow_splitting.view import View


class RuledInstance(Protocol):
    """The attributes of `FlowSplitting` from which its quantities are computed."""

    @property
    def topology(self) -> Any:
        """The network, of any kind."""

    @property
    def workload(self) -> Workload:
        """The traffic."""

    @property
    def view(self) -> View:
        """The arrays, with the rules."""

    @property
    def free_view(self) -> View:
        """The arrays, without the rules."""

    @property
    def switches(self) -> Switches:
        """The switches of a fabric."""

    @property
    def passages(self) -> dict[frozenset[str], Passages]:
        """The tables of traffic through switches that were built so far."""
