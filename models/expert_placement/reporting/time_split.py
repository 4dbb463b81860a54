"""The parts of a layer's time: the experts' own work, and dispatch and combine."""

from dataclasses import replace

from planner.models.base.evaluation import Reason
from planner.models.base.quantities import DURATION
from planner.models.base.readable import readable
from planner.models.expert_placement.costs.layer_time import LayerTimes, layer_times
from planner.models.expert_placement.costs.loads import shares_of
from planner.models.expert_placement.evaluate import scored_pair
from planner.models.expert_placement.plan import Placement
from planner.models.expert_placement.view import View

_LINK_RATES = ("gpu_bandwidth", "node_bandwidth")
_COMPUTE_RATES = ("gpu_compute", "gpu_compute_8bit", "gpu_compute_4bit")
_BANDWIDTH_NAMES = {
    "topology.gpu_bandwidth": "bandwidth of the GPUs' links",
    "topology.node_bandwidth": "bandwidth between nodes",
    "topology.gpu_memory_bandwidth": "memory bandwidth",
}


def split_text(times: LayerTimes) -> str:
    """Return a phrase such as "250 us for the experts, and 48 us for dispatch and combine"."""
    experts = readable(times.experts.mean(), DURATION)
    exchange = readable(times.exchange.mean(), DURATION)
    return f"{experts} for the experts, and {exchange} for dispatch and combine"


def time_bottleneck(view: View, plan: Placement) -> Reason | None:
    """Return a reason if dispatch and combine, or reading weights, take most of a layer's time."""
    # The times are those of the answer's table, which uses the held-out steps if there are any.
    view, plan = scored_pair(view, plan) or (view, plan)
    times = _times(view, plan)
    if times.exchange.sum() <= times.experts.sum():
        return _weight_reads(view, plan, times)

    doubled_times = {
        f"topology.{name}": _time_if_doubled(view, plan, name)
        for name in _LINK_RATES
        if getattr(view.fields.topology, name)
    }
    field = min(doubled_times, key=doubled_times.__getitem__)
    message = _doubling_text(times, field, doubled_times[field])
    return Reason(code="slow-dispatch", constraint=field, where="the all-to-all", message=message)


def _weight_reads(view: View, plan: Placement, times: LayerTimes) -> Reason | None:
    """Return a reason if faster memory saves more than faster arithmetic and links together."""
    doubled_time = _time_if_doubled(view, plan, "gpu_memory_bandwidth")
    if doubled_time >= _time_if_doubled(view, plan, *_COMPUTE_RATES, *_LINK_RATES):
        return None

    field = "topology.gpu_memory_bandwidth"
    message = _doubling_text(times, field, doubled_time)
    return Reason(code="slow-weight-reads", constraint=field, where="weight reads", message=message)


def _doubling_text(times: LayerTimes, field: str, doubled_time: float) -> str:
    return (
        f"A layer takes {split_text(times)}. With twice the {_BANDWIDTH_NAMES[field]}, it takes "
        f"{readable(doubled_time, DURATION)} in all."
    )


def _time_if_doubled(view: View, plan: Placement, *rates: str) -> float:
    """Return the time of a layer if these fields of `topology` are doubled."""
    topology = view.fields.topology
    doubled = {name: 2 * rate for name in rates if (rate := getattr(topology, name))}
    fields = view.fields.model_copy(update={"topology": topology.model_copy(update=doubled)})
    return _times(replace(view, fields=fields), plan).mean


def _times(view: View, plan: Placement) -> LayerTimes:
    placed = plan.by_gpu(view)
    routing = view.evaluation or view.profile
    return layer_times(view, routing, placed, shares_of(view, placed, plan.shares))
