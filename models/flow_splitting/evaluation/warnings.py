"""Warnings: demand that the links cannot carry, and time that the objective does not count."""

import math
from collections.abc import Iterator
from typing import NamedTuple

from planner.models.base.arrays import FloatArray
from planner.models.base.evaluation import PlanWarning
from planner.models.base.quantities import DURATION, LINK_RATE
from planner.models.base.readable import counted, limit, readable
from planner.models.flow_splitting.evaluation.loads import BusiestLink, Loads
from planner.models.flow_splitting.evaluation.startup import latency_time
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.traffic import AllPairs, Step, nic_load
from planner.models.topologies.fabrics.graph import Graph
from planner.models.topologies.fabrics.leaf_spine import LeafSpine
from planner.models.topologies.fabrics.servers import scale_up_rate

WARNINGS = {
    "link-overloaded": (
        "Steady demands exceed the capacity of a link.",
        "180 Gbit/s on a link of 100 Gbit/s",
        "Raise the link's rate, add links or lower the demands. If the bound is below 100 "
        "%, another method may find a plan that fits.",
    ),
    "host-rate-unlimited": (
        "NICs, or the links within a server, have no rate and count as infinitely fast.",
        "flows between hosts without `nic_rate`",
        "Set `topology.nic_rate`, or `scale_up_rate` in `topology` or its `rails`.",
    ),
    "numbers-as-names": (
        "A list of numbers names the leaves or spines; it is not a list of counts to compare.",
        "`spines: [2, 4, 8]`",
        "Give one count, and compare several with `planner study run FILE --vary PATH=2,4,8`.",
    ),
    "startup-not-counted": (
        "Latency and software overhead add more than 10 % to the transfer time, which "
        "excludes them.",
        "an all-reduce of 1 kB with `latency: 1 us`",
        "Use the metric `alpha_beta_time`, which includes them.",
    ),
}

FULL_UTILISATION = 1 + 1e-6
"""Utilisation up to which a link counts as exactly full; solvers stop at this gap by default."""
MAX_NAMED_LINKS = 3
"""Overloaded links that a warning names."""
NOTABLE_STARTUP = 0.1
"""Start-up time, as a share of the completion time, above which it is worth a warning."""


class Overload(NamedTuple):
    """A link whose rate is too low; both directions share that rate, so the busier one counts."""

    field: str
    """The field that sets the rate."""
    arc: int
    rate: float
    load: float


def overloads(instance: FlowSplitting, load: FloatArray) -> list[Overload]:
    """Return the links of a graph that steady load[arc] overloads, the most utilised first."""
    topology = instance.topology
    network = instance.view.network
    assert isinstance(topology, Graph)
    assert network is not None

    utilisation = load / network.rate
    count = int((utilisation > FULL_UTILISATION).sum())
    fields = _rate_fields(topology)
    links: dict[str, Overload] = {}
    for arc in (-utilisation).argsort(kind="stable")[:count].tolist():
        overload = Overload(fields[arc], arc, float(network.rate[arc]), float(load[arc]))
        links.setdefault(overload.field, overload)
    return list(links.values())


def overload_warnings(instance: FlowSplitting, busiest: BusiestLink) -> Iterator[PlanWarning]:
    """Yield a warning if steady demands exceed the rate of an arc; `busiest` holds all loads."""
    load = busiest.all_loads
    if not instance.workload.is_steady or (busiest.theta or 0.0) <= FULL_UTILISATION:
        return
    assert load is not None
    assert not isinstance(load, Loads)

    links = overloads(instance, load)
    changes = [sufficient_rate(instance, link) for link in links[:MAX_NAMED_LINKS]]
    if len(links) > MAX_NAMED_LINKS:
        changes.append(
            f"a higher rate for {counted(len(links) - MAX_NAMED_LINKS, 'more overloaded link')}"
        )
    if len(changes) > 2:
        changes = [", ".join(changes[:-1]), changes[-1]]

    # The factor is that of this plan's paths, so it is also true of a plan that is not optimal.
    peak = links[0].load / links[0].rate
    message = (
        f"{busiest.link} is at {format_percentage(peak)}, overloaded. "
        f"Set {' and '.join(changes)}, "
        f"or scale all demands to about {format_percentage(1 / peak)}."
    )
    yield PlanWarning(code="link-overloaded", field=links[0].field, message=message)


def sufficient_rate(instance: FlowSplitting, link: Overload) -> str:
    """Return the rate that ends an overload, as `field: value`."""
    if instance.is_normalised:
        return f"`{link.field}: {link.load:.7g}`"
    return f"`{link.field}: {limit(link.load, LINK_RATE, upper=False)}`"


def format_percentage(share: float) -> str:
    """Return a percentage with enough digits to tell it from 100 % and from 0 %."""
    if share >= 2:
        return f"{100 * share:,.0f} %"

    digits = 3
    if abs(share - 1) < 0.01:
        digits = 4 if abs(share - 1) >= 0.001 else 7
    return f"{100 * share:.{digits}g} %"


def _rate_fields(topology: Graph) -> list[str]:
    """Return the field that sets the rate of each arc, in the order of `compile_network`."""
    links = [
        f"topology.links[{index}].rate" for index in topology.working_links() for _ in range(2)
    ]
    return links + [f"topology.arcs[{index}].rate" for index in topology.working_arcs()]


def naming_warnings(topology: LeafSpine | Graph) -> Iterator[PlanWarning]:
    """Yield a warning if the names of the leaves or spines look like counts to compare."""
    for key in ("leaves", "spines"):
        names, field = getattr(topology, key, None), f"topology.{key}"
        if isinstance(names, tuple) and "0" not in names and all(map(str.isdigit, names)):
            message = (
                f"`{key}` lists names, so the fabric has {len(names)} of them. To compare these "
                f"counts, run a study with `--vary {field}={','.join(names)}`."
            )
            yield PlanWarning(code="numbers-as-names", field=field, message=message)


def omission_warnings(
    instance: FlowSplitting, time: float | None, startup: float | None
) -> Iterator[PlanWarning]:
    """Yield warnings about delays that the completion `time` omits. Times are in seconds."""
    topology = instance.topology
    steps = instance.view.steps
    if instance.is_normalised or time is None or isinstance(topology, Graph):
        return
    hosts = len(topology.host_names())
    if topology.nic_rate is None and hosts and any(nic_load(step.traffic, hosts) for step in steps):
        yield _unlimited("topology.nic_rate", "NICs")
    if scale_up_rate(topology) == math.inf and any(map(_stays_in_a_server, steps)):
        yield _unlimited(scale_up_field(topology), "Links within a server")
    if startup and startup > NOTABLE_STARTUP * time and startup == latency_time(instance):
        software = instance.workload.software_overhead * sum(step.repeat for step in steps)
        field = "workload.software_overhead" if 2 * software > startup else "topology.latency"
        message = (
            f"The transfer time excludes {readable(startup, DURATION)} of start-up time, "
            f"mostly from `{field}`. Expect {readable(time + startup, DURATION)} "
            "(`alpha_beta_time`)."
        )
        yield PlanWarning(code="startup-not-counted", field=field, message=message)


def _stays_in_a_server(step: Step) -> bool:
    traffic = step.traffic
    if isinstance(traffic, AllPairs):
        return bool(traffic.ranks_in_server().max() > 1)
    return bool((traffic.scale_up()[0] >= 0).any())


def scale_up_field(topology: LeafSpine | Graph) -> str:
    """Return the field that holds the rate within a server."""
    return "topology.rails.scale_up_rate" if topology.rails else "topology.scale_up_rate"


def _unlimited(field: str, what: str) -> PlanWarning:
    message = f"{what} count as infinitely fast, so the time may be too short. Set `{field}`."
    return PlanWarning(code="host-rate-unlimited", field=field, message=message)
