"""From the rates between the GPUs of a machine to a network of workers."""

import itertools
from collections.abc import Mapping, Sequence
from pathlib import Path

from planner.formats.gossip_rates.gossip.links import OPTIONS as OF_LINKS
from planner.formats.options import Options
from planner.formats.yaml_writer import InstanceData

OPTIONS = {
    **{name: text for name, text in OF_LINKS.items() if name != "bandwidth"},
    "latency": "latency of every link, for example 5 us (default: none)",
}
"""Options of every format that reads how GPUs are joined."""


def machine(
    source: Path,
    tool: str,
    names: Sequence[str],
    rates: Mapping[tuple[str, str], float],
    options: Options,
) -> InstanceData:
    """Return an instance with a worker per GPU and an edge where a rate is known.

    `rates` are in bytes per second, by the names of two GPUs; of both directions the slower counts.
    Raises `InputError` (`option-value`).
    """
    from planner.formats.gossip_rates.gossip.links import Link, network
    from planner.models.base.quantities import DURATION, RATE

    latency = options.quantity("latency", DURATION, "1 us") if "latency" in options else None
    if options.text("costs", "unit") == "latency" and latency is None:
        message = f"this needs a latency, and `{tool}` prints none"
        raise options.refuse("costs", message, "Give the option `latency`.")
    links = []
    for (a, one), (b, other) in itertools.combinations(enumerate(names), 2):
        found = [rates[pair] for pair in ((one, other), (other, one)) if pair in rates]
        if found:
            links.append(Link(a=a, b=b, bandwidth=min(found), latency=latency, dimension=RATE))
    return network(source.stem, f"{source.name} ({tool})", names, links, options)
