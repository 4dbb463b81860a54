"""The GPUs of pipeline stages, and which replicas of two stages send to each other.

A `Place` is the GPUs of a stage, and has one `Part` for each cluster in which the stage has
replicas. `network` prices the traffic within and between places.
"""

from collections.abc import Iterator, Sequence
from itertools import pairwise
from typing import NamedTuple


class Part(NamedTuple):
    """Replicas of a stage with consecutive GPU numbers in one cluster."""

    cluster: int
    """The index of the cluster."""
    first: int
    """The number of the first GPU, within the cluster."""
    replicas: int


class Place(NamedTuple):
    """The GPUs of a stage, in the order of its replicas."""

    tensor: int
    """The tensor-parallel degree, which is the number of GPUs of one replica."""
    parts: tuple[Part, ...]
    spread: int = 0
    """If the stage is placed round-robin on the nodes of its one cluster, the number of GPUs that
    go to a node at a time. It is 0 for a stage on consecutive GPUs."""


def clusters_of(places: Sequence[Place]) -> tuple[int, ...]:
    """Return the clusters of some stages, in the order in which the pipeline enters them."""
    return tuple(dict.fromkeys(part.cluster for place in places for part in place.parts))


def stage_pairs(places: Sequence[Place], *, is_interleaved: bool) -> list[tuple[Place, Place]]:
    """Return the two stages of each boundary; with interleaving the last leads to the first."""
    return list(pairwise([*places, places[0]] if is_interleaved else places))


def facing(sender: Place, receiver: Place) -> Iterator[tuple[Part, Part]]:
    """Yield the pairs of parts, with equally many replicas, that send to each other.

    Replica j of one stage sends to replica j of the next. The two stages may be divided into parts
    at different replicas, so each pair is the overlap of a sending and a receiving part.
    """
    # The starts and the ends of the overlap are replica numbers within the stage.
    source_start = 0
    for source in sender.parts:
        target_start = 0
        for target in receiver.parts:
            start = max(source_start, target_start)
            end = min(source_start + source.replicas, target_start + target.replicas)
            if start < end:
                source_gpu = source.first + (start - source_start) * sender.tensor
                target_gpu = target.first + (start - target_start) * receiver.tensor
                yield (
                    Part(source.cluster, source_gpu, end - start),
                    Part(target.cluster, target_gpu, end - start),
                )
            target_start += target.replicas
        source_start += source.replicas
