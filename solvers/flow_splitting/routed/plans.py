"""From the parts of every step to a plan."""

from collections.abc import Sequence

import numpy as np

from planner.models.flow_splitting.plan import ExplicitPlan, TieredPlan
from planner.models.flow_splitting.routes import Routed, Routes


def plan_of(routes: Routes, steps: Sequence[Routed]) -> ExplicitPlan:
    """Return the plan with the parts of every step."""
    flow, route, size = map(np.concatenate, zip(*steps, strict=True))
    up, spine, core, down = routes.choices(route)
    step = np.repeat(np.arange(len(steps)), [len(each.flow) for each in steps])
    columns = {"step": step, "flow": flow, "spine": spine, "size": size}
    columns |= {"up_lane": up, "down_lane": down} if routes.fabric.lanes > 1 else {}
    return TieredPlan(**columns, core=core) if routes.fabric.is_tiered else ExplicitPlan(**columns)
