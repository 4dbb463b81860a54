"""The traffic and the utilisation of each working link between two switches of a fabric."""

from collections.abc import Iterator

import numpy as np

from planner.models.base.arrays import FloatArray
from planner.models.base.plan_quantity import Cells, Column
from planner.models.base.quantities import Dimension
from planner.models.flow_splitting.costs.constraints.switches import Switches
from planner.models.flow_splitting.costs.nic_time import nic_time
from planner.models.flow_splitting.network.routes import Routes
from planner.models.flow_splitting.network.traffic import Step
from planner.models.flow_splitting.plan import AggregatedPlan, RulePlan, uses_ecmp
from planner.models.flow_splitting.plans.hashing import forwarding
from planner.models.flow_splitting.plans.listing import FabricPlan, list_subflows, step_entries
from planner.models.flow_splitting.plans.rules import rule_loads
from planner.models.flow_splitting.view import View


def link_cells(switches: Switches, dimension: Dimension) -> Cells:
    """Return a cell for each working link; one that is down keeps only its label."""
    link = switches.working
    entry = np.arange(len(link))
    senders = switches.column(np.arange(len(switches.names)), switches.tail[link])
    columns = {
        "from": senders,
        "to": senders._replace(of_cell=switches.head[link]),
        "link": Column(switches.link_names, entry),
    }
    return Cells(columns, entry, dimension)


def link_traffic(view: View, plan: FabricPlan) -> FloatArray:
    """Return the bytes[link] of a valid plan in all steps and repeats; for ECMP, their means."""
    return np.asarray(sum(step.repeat * load for step, load in _loads_by_step(view, plan)))


def link_utilisation(switches: Switches, view: View, plan: FabricPlan) -> FloatArray:
    """Return the largest share[working link] of its full rate that a step uses under pacing."""
    assert view.fabric is not None
    paced = Routes(view.fabric)
    peak_rate = np.zeros(len(switches.working))
    for step, load in _loads_by_step(view, plan):
        time = max(float(paced.times(load).max()), nic_time(view, step) or 0.0)
        if time:
            peak_rate = np.maximum(peak_rate, load[switches.working] / time)
    return np.asarray(peak_rate / switches.routes.rate[switches.working])


def _loads_by_step(view: View, plan: FabricPlan) -> Iterator[tuple[Step, FloatArray]]:
    """Yield each step with its load[link]. Compact plans may have too many flows to list."""
    fabric = view.fabric
    assert fabric is not None
    if uses_ecmp(plan):
        for step, routing in zip(view.steps, forwarding(view, plan), strict=True):
            yield step, routing.mean_loads()
    elif isinstance(plan, RulePlan):
        for step, rule in zip(view.steps, plan.rules, strict=True):
            loads = np.zeros((2, *fabric.up.shape))
            loads[..., 0] = rule_loads(rule, fabric, step.traffic)
            yield step, np.append([0.0, 0.0], loads)
    elif isinstance(plan, AggregatedPlan):
        for number, step in enumerate(view.steps):
            entries = step_entries(plan, number, step.traffic, fabric)
            source, target = np.divmod(entries.pair, fabric.leaves)
            loads = np.zeros((2, *fabric.up.shape))
            np.add.at(loads[0], (source, entries.spine, entries.up_lane), entries.size)
            np.add.at(loads[1], (target, entries.spine, entries.down_lane), entries.size)
            yield step, np.append([0.0, 0.0], loads)
    else:
        for step, subflows in zip(view.steps, list_subflows(view, plan), strict=True):
            routes = Routes(fabric, subflows.flows)
            yield step, routes.loads(subflows.routed(routes))
