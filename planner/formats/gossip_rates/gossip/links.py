"""From links with a length and a rate to an instance of gossip rates."""

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

from planner.formats.accounting import note
from planner.formats.graphs.node_names import changed, usable_names
from planner.formats.options import Options
from planner.formats.yaml_writer import InstanceData
from planner.models.base.errors import InputError, refuse
from planner.models.base.quantities import LINK_RATE, SIZE, Dimension
from planner.models.base.readable import readable

OPTIONS = {
    "costs": (
        "cost of one exchange: `unit` (1, which counts messages), `latency` (0.0085 "
        "ms/km + 4 ms) or `time` (latency plus transfer time, in ms) (default: unit)"
    ),
    "message_size": "data that a worker sends per exchange, for example 45 Mbit (default: none)",
    "bandwidth": "bandwidth of links that have none in the file (default: none)",
    "objective": "objective of the instance (default: fewest_messages)",
}
"""Options of every format that reads a network of workers."""
COSTS = ("unit", "latency", "time")
OBJECTIVES = (
    *("fewest_messages", "fastest_mixing", "gradient_rate", "total_resistance", "fdla", "fmmc"),
)
WITHOUT_COSTS = ("fdla", "fmmc")
"""Objectives that depend on who is joined to whom alone."""
PER_KM, FIXED = 0.0085, 4.0
"""Milliseconds (Marfoq, Xu, Neglia, Vidal 2020, arXiv 2010.12229, and its code)."""
DIGITS = 12
"""Of figures that are written: more than any measurement has, and no 4.008500000000001."""
EARTH = 6371.0
"""Mean radius in km."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Link:
    """A link between the nodes number `a` and `b`."""

    a: int
    b: int
    km: float | None = None
    bandwidth: float | None = None
    """Bytes per second."""
    dimension: Dimension = LINK_RATE
    """Whether people write this bandwidth in bits (`LINK_RATE`) or in bytes (`RATE`)."""
    latency: float | None = None
    """Seconds; overrides what follows from the length."""
    cost: float | None = None
    """Cost that the file itself gives; used with `costs: unit`."""


def network(
    name: str, origin: str, labels: Sequence[object], links: Sequence[Link], options: Options
) -> InstanceData:
    """Return the data of an instance with these links.

    Edges keep the rates and latencies that were measured, also where no cost follows from them: a
    note then names the options that make them count.

    Raises `InputError` (`option-value`, `import-unsupported`) for options that cannot be used,
    costs that need lengths or rates which the file does not give, and a network without links.
    """
    costs = options.choice("costs", COSTS, "unit")
    objective = options.choice("objective", OBJECTIVES, "fewest_messages")
    size = options.quantity("message_size", SIZE, "1 B") if "message_size" in options else None
    rate = options.quantity("bandwidth", LINK_RATE, "1 B/s") if "bandwidth" in options else None
    if costs == "time" and size is None:
        raise options.refuse("costs", "`time` needs the size of a message", "Give `message_size`.")
    names = usable_names(labels)
    ends = [(link.a, link.b) for link in links]
    links = [link for link in links if link.a != link.b]
    if not links:
        raise _missing("there is no link between two nodes", "Check that this is the whole file.")
    if costs == "time" and all(_latency(link) is None for link in links):
        # Rates alone are enough to tell quick links from slow ones.
        links = [replace(link, latency=0.0) for link in links]
    edges = [_edge(link, names, options, costs=costs, size=size, rate=rate) for link in links]
    values = {
        "problem": "gossip_rates",
        "schema_version": 1,
        "name": name,
        "source": origin,
        "topology": {"kind": "graph", "nodes": names, "edges": edges},
    }
    if size is not None:
        values["message_size"] = options.text("message_size", "")
    if objective != "fewest_messages":
        values["objective"] = objective
    if "costs" not in options and (unused := _unused(links, rate, objective)) is not None:
        note(unused)
    if costs != "unit" and any(link.cost is not None for link in links):
        note("The costs in the file are ignored; `costs=unit` uses them.", is_warning=False)
    comments = {"topology": _COMMENTS[costs]}
    return InstanceData(values, header=changed(labels, names, ends), comments=comments)


_COMMENTS = {
    "unit": "Edges without a cost cost 1: the objective counts messages.",
    "latency": "Costs are latencies: 0.0085 ms per km plus 4 ms.",
    "time": "Costs are the duration of one exchange in ms: latency plus transfer.",
}


def _unused(links: Sequence[Link], rate: float | None, objective: str) -> str | None:
    """Return what is known of the links although the objective does not count it, and what does."""
    has_rate = rate is not None or any(link.bandwidth is not None for link in links)
    known = {
        "bandwidths": has_rate,
        "latencies": any(link.latency is not None for link in links),
        "lengths": any(link.km is not None for link in links),
    }
    found = [name for name, is_known in known.items() if is_known]
    if not found:
        return None
    given = ["`costs=time`", "`message_size`"] if has_rate else ["`costs=latency`"]
    if objective in WITHOUT_COSTS:
        given.insert(0, "`objective=fastest_mixing`")
    return (
        f"`{objective}` does not count the {' and '.join(found)} of links. With "
        f"{' and '.join(given)} an exchange costs its duration."
    )


def great_circle(one: tuple[float, float], other: tuple[float, float]) -> float:
    """Return the distance in km of two places given by latitude and longitude in degrees."""
    (p, q), (r, s) = ((math.radians(x), math.radians(y)) for x, y in (one, other))
    half = math.sin((r - p) / 2) ** 2 + math.cos(p) * math.cos(r) * math.sin((s - q) / 2) ** 2
    return 2 * EARTH * math.asin(math.sqrt(min(1.0, half)))


def _edge(
    link: Link,
    names: Sequence[str],
    options: Options,
    *,
    costs: str,
    size: float | None,
    rate: float | None,
) -> dict[str, object]:
    row: dict[str, object] = {"a": names[link.a], "b": names[link.b]}
    found = link.bandwidth if link.bandwidth is not None else rate
    where = f"{row['a']} - {row['b']}"
    latency = _latency(link)
    if costs != "unit" and latency is None:
        raise _missing(f"the link {where} has no length", "Leave `costs` out: 1 for every message.")
    if size is not None and found is None:
        raise _missing(f"the link {where} has no rate", "Give the option `bandwidth`.")
    if costs == "unit" and link.cost is not None and link.cost != 1:
        row["cost"] = link.cost
    elif costs == "latency" and latency is not None:
        row["cost"] = _rounded(latency * 1e3)
    elif costs == "time" and latency is not None and size is not None and found is not None:
        row["cost"] = _rounded((latency + size / found) * 1e3)
    if link.bandwidth is not None:
        row["bandwidth"] = readable(link.bandwidth, link.dimension, DIGITS)
    elif rate is not None:
        row["bandwidth"] = options.text("bandwidth", "")
    if latency and (size is not None or link.latency is not None):
        row["latency"] = f"{latency * 1e3:.{DIGITS}g} ms"
    return row


def _latency(link: Link) -> float | None:
    if link.latency is not None:
        return link.latency
    return None if link.km is None else (PER_KM * link.km + FIXED) / 1e3


def _rounded(value: float) -> float:
    return float(f"{value:.{DIGITS}g}")


def _missing(message: str, fix: str) -> InputError:
    return refuse("import-unsupported", message, fix)
