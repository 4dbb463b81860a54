"""The values that a plan gives to a program's variables; the inverse of `decoding`.

With these, arithmetic shows whether the plan meets a user's constraints.
"""

from collections import defaultdict

import numpy as np

from planner.models.flow_splitting.network.routes import Routed, Routes
from planner.models.flow_splitting.network.traffic import Flows
from planner.models.flow_splitting.plan import ExplicitPathsPlan
from planner.models.flow_splitting.plans.graph_plans import arc_shares
from planner.solvers.flow_splitting.formulation.fabric_ilp import FabricIlp
from planner.solvers.flow_splitting.formulation.graph_ilp import GraphIlp
from planner.solvers.flow_splitting.formulation.path_lp import PathLp
from planner.solvers.libraries.interface import Assignment


def path_values(routes: Routes, program: PathLp, subflows: Routed) -> Assignment:
    """Return the shares of `path_lp`; `routes` numbers the routes of the subflows."""
    route = subflows.route
    if program.routes.count < routes.count:  # Parallel links were merged.
        _, spine, core, _ = routes.choices(route)
        core_switch, _, _ = routes.core_choices(core)
        only_lane = np.zeros_like(spine)
        route = program.routes.number(only_lane, spine, core_switch, only_lane)

    share = np.zeros((len(routes.flows), program.routes.count))
    np.add.at(share, (subflows.flow, route), subflows.size / routes.flows.size[subflows.flow])
    return list(zip(program.paths, share[program.flow, program.route].tolist(), strict=True))


def ilp_values(routes: Routes, program: FabricIlp, subflows: Routed) -> Assignment:
    """Return the spines and lanes of `fabric_ilp`, which has a class for each crossing flow."""
    position = np.searchsorted(routes.flows.crossing_ids, subflows.flow)
    up_lane, spine, _, down_lane = routes.choices(subflows.route)
    shares = (subflows.size / routes.flows.size[subflows.flow]).tolist()

    families = [program.shares, *program.lanes]
    chosen = [(position, spine), (position, spine, up_lane), (position, spine, down_lane)]
    values = []
    for variables, columns in zip(families, chosen, strict=True):
        share_of: defaultdict[tuple[int, ...], float] = defaultdict(float)
        for key, share in zip(np.column_stack(columns).tolist(), shares, strict=True):
            share_of[tuple(key)] += share
        values += [(variable, share_of.get(key, 0.0)) for key, variable in variables.items()]
    return values


def arc_values(flows: Flows, program: GraphIlp, paths: ExplicitPathsPlan) -> Assignment:
    """Return the shares of `graph_ilp`, which has a class for each crossing flow."""
    share = arc_shares(flows, program.network, paths)
    return [(variable, float(share[key])) for key, variable in program.shares.items()]
