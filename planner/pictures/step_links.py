"""The load, rate and busy time of every directed link in one communication step.

The arrays have one of two shapes. On a two-tier fabric they are [direction, leaf, spine, lane],
where the direction is up or down, and a lane is one of several parallel links. They are [link] on a
graph, and on a *tiered* fabric, which is a fat-tree or has several parallel planes.
"""

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.measures import Unit
from planner.models.base.quantities import LINK_RATE
from planner.models.base.readable import counted
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.evaluation.loads import Loads
from planner.models.flow_splitting.evaluation.outcome import EvaluationContext
from planner.models.flow_splitting.evaluation.warnings import FULL_UTILISATION
from planner.models.flow_splitting.network.routes import Routes
from planner.pictures.style import SHARE, text

TABLE_ROWS = 10


class Links:
    """The links under one routing, which puts `loads` on them in the step with the index `step`.

    Attributes
    ----------
    routes
        The numbering of the links of a tiered fabric; otherwise `None`.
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
        if fabric is None:
            rate = context.network.rate
        elif fabric.is_tiered:
            # `Routes` begins with two placeholder links, one of infinite rate and one of rate 0.
            self.routes = Routes(fabric, self.step.flows)
            rate = np.nan_to_num(self.routes.rate, posinf=0.0)
        else:
            # Loads that come from `Routes` begin with those placeholders, which are cut off.
            rate = np.stack([fabric.up, fabric.down])
            self.load = self.load.ravel()[-rate.size :].reshape(rate.shape)

        self.rate = np.where(rate > 0, rate, np.nan)
        self.time = self.load / self.rate
        self.max_time = float(np.nanmax(self.time))
        self.nic_time = nic_time(self.view, self.step)

        self.unit = SHARE if context.unit == "B/s" else self.view.unit
        self.quantity = {"s": "busy time", SHARE: "utilisation"}.get(self.unit, "load / capacity")

    def table(self) -> list[dict[str, str]]:
        """Return a row for each of the busiest links."""
        rate_unit: Unit = "1" if self.context.unit == "1" else LINK_RATE
        load_unit = rate_unit if self.context.unit == "B/s" else self.context.unit

        # Links that differ only by rounding errors stay in their order.
        order = np.argsort(-(self.time / self.max_time).round(9), axis=None, kind="stable")
        return [
            {
                "busiest in plan": self._name(link),
                "load": text(self.load.flat[link], load_unit),
                "capacity": text(self.rate.flat[link], rate_unit),
                self.quantity: text(self.time.flat[link], self.unit),
            }
            for link in order[:TABLE_ROWS].tolist()
            if self.time.flat[link] > 0
        ]

    def busiest_sentence(self) -> str:
        """Return a sentence on how many links share the highest `time`."""
        # `FULL_UTILISATION` is 1 plus the tolerance of the solvers.
        busiest = (self.time * FULL_UTILISATION >= self.max_time).sum()
        working = counted(int(np.isfinite(self.rate).sum()), "directed link")
        return f"The plan has its highest {self.quantity} on {busiest:,} of {working}."

    def _name(self, link: int) -> str:
        """Return the name of the link with this index into the flattened arrays."""
        if self.routes is not None:
            tail, head, *_ = self.labels.link(self.routes, link)
            return f"{tail} -> {head}"
        if (graph := self.view.network) is not None:
            names = self.labels.ends
            return f"{names[int(graph.tail[link])]} -> {names[int(graph.head[link])]}"

        is_down, leaf, spine, lane = map(int, np.unravel_index(link, self.load.shape))
        if is_down:
            return self.labels.downlink(leaf, spine, lane)
        return self.labels.uplink(leaf, spine, lane)
