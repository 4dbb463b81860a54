"""Builds an instance of gossip rates from the bandwidths between the GPUs of one machine."""

import itertools
from collections.abc import Mapping, Sequence
from pathlib import Path

from planner.formats.gossip_rates.gossip.links import OPTIONS as LINK_OPTIONS
from planner.formats.options import Options
from planner.formats.yaml_writer import InstanceData

OPTIONS = {
    **{name: text for name, text in LINK_OPTIONS.items() if name != "bandwidth"},
    "latency": "latency of every link, for example 5 us (default: none)",
}
"""Options of every format that reads how GPUs are joined."""


def machine_instance(
    source: Path,
    tool: str,
    names: Sequence[str],
    rates: Mapping[tuple[str, str], float],
    options: Options,
) -> InstanceData:
    """Return an instance with a worker per GPU and an edge where a rate is known.

    `rates` are in bytes per second, by the names of two GPUs; of both directions the slower counts.
    `tool` is the command whose output `source` holds. Raises `InputError` (`option-value`).
    """
    from planner.formats.gossip_rates.gossip.links import Link, network
    from planner.models.base.quantities import DURATION, RATE

    latency = None
    if "latency" in options:
        latency = options.quantity("latency", DURATION, "1 us")
    if options.text("costs", "unit") == "latency" and latency is None:
        message = f"this needs a latency, and `{tool}` prints none"
        raise options.refuse("costs", message, "Give the option `latency`.")

    links = []
    for (a, one), (b, other) in itertools.combinations(enumerate(names), 2):
        known_rates = [rates[pair] for pair in ((one, other), (other, one)) if pair in rates]
        if known_rates:
            links.append(
                Link(a=a, b=b, bandwidth=min(known_rates), latency=latency, dimension=RATE)
            )
    return network(source.stem, f"{source.name} ({tool})", names, links, options)
