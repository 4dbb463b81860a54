"""The budgets and limits that bound metrics of gossip rates, for a study's `choose`."""

from planner.models.base.limit_field import LimitField
from planner.models.gossip_rates.instance import GossipRates


def _optional_edges(instance: GossipRates, edges: float) -> float:
    """Return how many edges may be chosen besides those that a `min_rate` forces."""
    return edges - int((instance.view.min_rate > 0).sum())


def _common_concurrency(instance: GossipRates, load: float) -> float | None:
    """Return the load if `budget.node` already limits every worker.

    Adding that field would lift the default total, and may select another objective.
    """
    workers = getattr(instance.topology, "workers", ())
    if instance.budget.node is None or any(worker.concurrency for worker in workers):
        return None
    return load


TOTAL_COST = LimitField("budget.total", in_force=lambda instance: instance.view.total)
EDGES_USED = LimitField("budget.edges", is_count=True, value_for=_optional_edges)
WORKER_LOAD = LimitField("budget.node", value_for=_common_concurrency)
SMALLEST_EIGENVALUE = LimitField(
    "min_eigenvalue", "at_least", in_force=lambda instance: instance.view.min_eigenvalue
)
