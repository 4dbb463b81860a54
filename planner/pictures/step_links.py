"""The load, rate and busy time of every directed link in one communication step.

The shape of the arrays depends on the network:

    general graph                      [link]
    fat-tree or multi-plane fabric     [link], as numbered by `Routes`
    any other leaf-spine fabric        [direction, leaf, spine, lane]

The direction is up or down, and a lane is one of several parallel links.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.measures import Unit
from planner.models.base.quantities import LINK_RATE
from planner.models.base.readable import counted
from planner.models.flow_splitting.costs.nic_time import host_time
from planner.models.flow_splitting.evaluation.loads import Loads
from planner.models.flow_splitting.evaluation.outcome import EvaluationContext
from planner.models.flow_splitting.evaluation.warnings import FULL_UTILISATION
from planner.models.flow_splitting.network.routes import Routes
from planner.pictures.style import SHARE, text

TABLE_ROWS = 10
_RANKING_DECIMALS = 9
"""Times are rounded to these decimals for sorting, so that rounding errors do not break ties."""


class Links:
    """The links under one routing, which puts `loads` on them in the step with the index `step`.

    Attributes
    ----------
    routes
        The numbering of the links of a fat-tree or multi-plane fabric; otherwise `None`.
    rate
        The capacity of each link, or NaN if it has failed or does not exist.
    time
        Load divided by rate. That is a busy time if loads are bytes, and a utilisation if they are
        rates themselves.
    max_time
        The `time` of the busiest link.
    nic_time
        The time of the busiest NIC or link within a server; `None` without their rates.
    quantity, unit
        The name and the unit of `time`, for axes and tables.
    """

    def __init__(self, context: EvaluationContext, step: int, loads: Loads | FloatArray) -> None:
        self.context = context
        self.view = context.view
        self.labels = context.labels
        self.step = context.steps[step]

        self.routes: Routes | None = None
        self.load = np.stack([loads.up, loads.down]) if isinstance(loads, Loads) else loads
        fabric = self.view.fabric
        if fabric is None:  # A general graph.
            rate = context.network.rate
        elif fabric.has_cores_or_planes:
            self.routes = Routes(fabric, self.step.flows)
            # The numbering includes a dummy link of infinite rate, which must count as absent.
            rate = np.nan_to_num(self.routes.rate, posinf=0.0)
        else:
            rate = np.stack([fabric.up, fabric.down])
            self.load = _without_dummy_links(self.load, rate)

        self.rate = np.where(rate > 0, rate, np.nan)
        self.time = self.load / self.rate
        self.max_time = float(np.nanmax(self.time))
        self.nic_time = host_time(self.view, self.step)

        loads_are_rates = context.unit == "B/s"
        self.unit = SHARE if loads_are_rates else self.view.unit
        self.quantity = {"s": "busy time", SHARE: "utilisation"}.get(self.unit, "load / capacity")

    def table(self) -> list[dict[str, str]]:
        """Return a row for each of the busiest links."""
        # Loads are bytes (`B`), rates (`B/s`) or plain numbers (`1`).
        has_plain_numbers = self.context.unit == "1"
        loads_are_rates = self.context.unit == "B/s"
        rate_unit: Unit = "1" if has_plain_numbers else LINK_RATE
        load_unit = rate_unit if loads_are_rates else self.context.unit

        relative_time = (self.time / self.max_time).round(_RANKING_DECIMALS)
        busiest_first = np.argsort(-relative_time, axis=None, kind="stable")
        return [
            {
                "busiest in plan": self._name(link),
                "load": text(self.load.flat[link], load_unit),
                "capacity": text(self.rate.flat[link], rate_unit),
                self.quantity: text(self.time.flat[link], self.unit),
            }
            for link in busiest_first[:TABLE_ROWS].tolist()
            if self.time.flat[link] > 0
        ]

    def busiest_sentence(self) -> str:
        """Return a sentence on how many links share the highest `time`."""
        tie_factor = FULL_UTILISATION  # Slightly above 1, to allow for the solvers' tolerance.
        busiest = (self.time * tie_factor >= self.max_time).sum()
        working = counted(int(np.isfinite(self.rate).sum()), "directed link")
        return f"The plan has its highest {self.quantity} on {busiest:,} of {working}."

    def _name(self, link: int) -> str:
        """Return the name of the link with this index into the flattened arrays."""
        if self.routes is not None:
            return self.labels.link_with_lane(self.routes, link)
        if (graph := self.view.network) is not None:
            names = self.labels.ends
            return f"{names[int(graph.tail[link])]} -> {names[int(graph.head[link])]}"

        is_down, leaf, spine, lane = map(int, np.unravel_index(link, self.load.shape))
        if is_down:
            return self.labels.downlink(leaf, spine, lane)
        return self.labels.uplink(leaf, spine, lane)


def _without_dummy_links(load: FloatArray, rate: FloatArray) -> FloatArray:
    """Return the loads of the real links, in the shape of `rate`.

    If the loads are numbered by `Routes`, two dummy links come before the real ones.
    """
    return load.ravel()[-rate.size :].reshape(rate.shape)
