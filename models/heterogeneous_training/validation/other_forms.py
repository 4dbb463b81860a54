"""Validation of the two forms of an instance without clusters.

`scattered` has devices in regions, with matrices of latencies and bandwidths. `graph` has a graph
of layers on identical devices.
"""

from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.heterogeneous_training.costs.graph import graph_bound
from planner.models.heterogeneous_training.input.graph_fields import MAX_CUTS, LayerGraph
from planner.models.heterogeneous_training.input.machines import Scattered
from planner.models.heterogeneous_training.validation.errors import at_most, issue, repeated

MAX_DEVICES = 1_024
"""The most `scattered` devices."""


def scattered_issues(given: Scattered) -> Iterator[Issue]:
    """Yield the errors in the regions, and in their rows of the matrices."""
    loc = ("scattered", "regions")
    size = len(given.regions)
    yield from repeated(loc, (region.name for region in given.regions))
    devices = sum(region.devices for region in given.regions)
    yield from at_most(loc, devices, MAX_DEVICES, "devices")

    for index, region in enumerate(given.regions):
        missing = {other for other, rate in enumerate(region.bandwidth) if rate is None}
        if region.devices < 2:  # A single device needs no bandwidth within its region.
            missing.discard(index)

        if missing or len(region.latency) != size or len(region.bandwidth) != size:
            yield issue(
                "matrix-shape",
                (*loc, index),
                "the rows do not have one value per region",
                f"Give {size} latencies and {size} bandwidths.",
            )


def graph_issues(given: LayerGraph) -> Iterator[Issue]:
    """Yield the errors in the names, order and size of a layer graph."""
    loc = ("graph", "layers")
    names = [layer.name for layer in given.layers]
    yield from repeated(loc, names)
    yield from at_most(("graph", "devices"), given.devices, 16_384, "devices")

    for index, layer in enumerate(given.layers):
        variants = (*loc, index, "variants")
        yield from repeated(
            variants, (f"{variant.name}, TP {variant.tensor}" for variant in layer.variants)
        )
        for name in sorted(layer.inputs.keys() - names[:index]):
            fix = "List each layer after its inputs."
            yield issue(
                "unknown-node", (*loc, index, "inputs"), f"`{name}` is not an earlier layer", fix
            )
        synced = {name for variant in layer.variants for name in variant.sync}
        for name in sorted(synced - given.neighbours[layer.name].keys()):
            fix = "In `sync`, name its inputs and the layers that it feeds."
            yield issue("unknown-node", variants, f"`{name}` is not a neighbouring layer", fix)

    if not graph_bound(given):
        yield issue("profile-mismatch", loc, "no layer takes any time", "Give the measured times.")
    if len(given.cuts()) > MAX_CUTS:
        message = f"the graph can be cut in more than {MAX_CUTS} ways"
        yield issue("training-too-large", loc, message, "Merge layers of parallel branches.")
