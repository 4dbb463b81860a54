"""Validation of measured layer `profiles`, and of the `sailor_network` that may come with them.

Sailor is a published planner. With its bandwidth curves, its closed formula gives the time.
"""

from collections.abc import Iterator

from planner.models.base.errors import Issue
from planner.models.heterogeneous_training.input.fields import Fields
from planner.models.heterogeneous_training.validation.clusters import unknown_cluster
from planner.models.heterogeneous_training.validation.errors import (
    MAX_LAYERS,
    at_most,
    issue,
    repeated,
    unsupported,
    unused,
)


def profile_issues(given: Fields) -> Iterator[Issue]:
    """Yield the errors in the profiles, and the search options that profiles do not support."""
    yield from repeated(
        ("profiles",),
        (
            f"{profile.gpu}, TP {profile.tensor}, micro-batch {profile.micro_batch}"
            for profile in given.profiles
        ),
    )

    counts = [sum(layer.count for layer in each.layers) for each in given.profiles]
    yield from at_most(("profiles",), counts[0], MAX_LAYERS, "layers")
    for index, profile in enumerate(given.profiles):
        if counts[index] != counts[0]:
            yield issue(
                "profile-mismatch",
                ("profiles", index),
                f"it has {counts[index]} layers, the first has {counts[0]}",
                "List the same layers in all.",
            )
        if not any(layer.forward + layer.backward for layer in profile.layers):
            yield issue(
                "profile-mismatch",
                ("profiles", index),
                "no layer takes any time",
                "Give the measured times.",
            )

    for index, cluster in enumerate(given.clusters):
        if not any(profile.gpu in (cluster.name, cluster.gpu.name) for profile in given.profiles):
            yield issue(
                "profile-mismatch",
                ("clusters", index),
                f"`{cluster.name}` has no profile",
                f"Add one with `gpu: {cluster.name}`.",
            )

    if max(given.search.interleave) > 1:
        yield unsupported(("search", "interleave"), "profiles")
    if "selective" in (given.search.recompute or ()):
        yield unsupported(("search", "recompute"), "profiles")


def sailor_issues(given: Fields) -> Iterator[Issue]:
    """Check the options that Sailor's closed formula lacks, and the clusters of its curves."""
    yield from unused(given, ("links",), "sailor_network")

    search = given.search
    is_set_by_field = {
        ("search", "extra_warmup"): search.extra_warmup,
        ("search", "sharded_optimizer"): any(search.sharded_optimizer or ()),
        ("search", "recompute"): "full" in (search.recompute or ()),
        ("training", "overlap_gradients"): given.training and given.training.overlap_gradients,
    }
    for loc, is_set in is_set_by_field.items():
        if is_set:
            yield unsupported(loc, "sailor_network")

    for index, fit in enumerate(given.sailor_network):
        yield from unknown_cluster(given, ("sailor_network", index, "sender"), fit.sender)
        yield from unknown_cluster(given, ("sailor_network", index, "receiver"), fit.receiver)
