"""Multi-objective dynamic program over subchains, for protocols that swap and distil.

A label is a protocol tree for a subchain. Labels of adjacent subchains are joined by swaps and
improved by distillation, and only those on a Pareto front of fidelity against qubit time are kept.
The most promising labels of the full chain are then scheduled. The fastest swap-only protocol is
added, or, if swaps alone miss the fidelity, the tree of the published search.
"""

from collections.abc import Iterator
from contextlib import suppress
from functools import lru_cache

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.entanglement_scheduling.plan import Protocol
from planner.models.entanglement_scheduling.protocols.chain import Chain
from planner.models.entanglement_scheduling.protocols.pareto.backward import place_backward
from planner.models.entanglement_scheduling.protocols.pareto.labels import (
    Labels,
    concatenate,
    distil_labels,
    link_labels,
    prune,
    swap_labels,
)
from planner.models.entanglement_scheduling.protocols.pareto.swap_chain import (
    place_swap_chain,
    swap_chain,
)
from planner.models.entanglement_scheduling.protocols.published.mapping import (
    Unmappable,
    map_tree,
    protocol_of,
)
from planner.models.entanglement_scheduling.protocols.published.search import (
    MIN_RATE,
    published_tree,
)
from planner.models.entanglement_scheduling.protocols.time_limit import raise_if_stopped
from planner.models.entanglement_scheduling.protocols.tree import ProtocolTree, Scheme
from planner.models.entanglement_scheduling.protocols.validity import length_of

DISTILLATION_ROUNDS = 3
"""Most levels of distillation on one subchain."""
LABELS_PER_RANKING = 8
"""Labels that are scheduled from each ranking by load."""
FIDELITY_MARGINS = (0.0, 0.01, 0.02, 0.04, 0.07, 0.1, 0.15, 0.2)
"""Margins added to the target of the ideal fidelity, to allow for decoherence."""


def pareto_protocols(
    chain: Chain, min_fidelity: float, distillation: tuple[Scheme, ...], fidelity_model: str
) -> list[Protocol]:
    """Return protocols of a chain whose ideal fidelity reaches `min_fidelity`.

    If `fidelity_model` is `decohered`, protocols for higher targets are added. The caller assesses
    which of them still reach the fidelity after decoherence.
    """
    margins = FIDELITY_MARGINS if fidelity_model == "decohered" else FIDELITY_MARGINS[:1]
    targets = [min_fidelity + margin for margin in margins if min_fidelity + margin <= 1.0]
    protocols: list[Protocol] = []
    for target in targets:
        swap_only = swap_chain(chain, target)
        protocols += [] if swap_only is None else [place_swap_chain(chain, swap_only).protocol]
    labels = chain_labels(chain, distillation)
    indices = dict.fromkeys(i for target in targets for i in _promising(labels, target))
    for index in indices:
        protocol = _schedule_tree(chain, labels.tree[index])
        protocols += [] if protocol is None else [protocol]
    if "bbpssw" in distillation and swap_chain(chain, min_fidelity) is None:
        tree = published_tree(chain, min_fidelity, MIN_RATE)
        protocol = None if tree is None else _schedule_tree(chain, tree)
        protocols += [] if protocol is None else [protocol]
    return list(dict.fromkeys(protocols))


def cheapest_protocols(
    chain: Chain, min_fidelity: float, distillation: tuple[Scheme, ...]
) -> Iterator[Protocol]:
    """Yield the promising protocols by total generation time; each is scheduled only on demand."""
    labels = chain_labels(chain, distillation)
    indices = {i for margin in FIDELITY_MARGINS for i in _promising(labels, min_fidelity + margin)}
    order = sorted(indices, key=lambda index: (labels.total[index], index))
    return filter(None, (_schedule_tree(chain, labels.tree[index]) for index in order))


@lru_cache(maxsize=4096)
def chain_labels(chain: Chain, distillation: tuple[Scheme, ...]) -> Labels:
    """Return the non-dominated labels of a chain, for all fidelities."""
    base = _undistilled_labels(chain, distillation)
    better = _distil_repeatedly(chain, base, distillation)
    return base if better is None else prune(concatenate([base, better]))


@lru_cache(maxsize=4096)
def _undistilled_labels(chain: Chain, distillation: tuple[Scheme, ...]) -> Labels:
    """Return the labels whose last operation is a generation or a swap."""
    if chain.hops == 1:
        return link_labels(chain)
    joins = []
    for node in range(1, chain.hops):
        raise_if_stopped()
        # Swaps are associative, so the right operand need only be one link or a distilled pair.
        last = chain.part(node, chain.hops)
        tail = (
            chain_labels(last, distillation)
            if last.hops == 1
            else _distilled_labels(last, distillation)
        )
        if tail is not None:
            joins.append(
                swap_labels(chain, node, chain_labels(chain.part(0, node), distillation), tail)
            )
    return prune(concatenate(joins))


@lru_cache(maxsize=4096)
def _distilled_labels(chain: Chain, distillation: tuple[Scheme, ...]) -> Labels | None:
    """Return the labels whose last operation is a distillation."""
    return _distil_repeatedly(chain, _undistilled_labels(chain, distillation), distillation)


def _distil_repeatedly(
    chain: Chain, base: Labels, distillation: tuple[Scheme, ...]
) -> Labels | None:
    """Return the labels that pumping or nested distillation makes of `base`, if any help."""
    rounds: list[Labels] = []
    latest = base
    for _ in range(DISTILLATION_ROUNDS):
        new = [
            made
            for scheme in distillation
            for other in ((base,) if latest is base else (base, latest))
            if (made := distil_labels(chain, latest, other, scheme)).tree
        ]
        if not new:
            break
        latest = prune(concatenate(new))
        rounds.append(latest)
    return prune(concatenate(rounds)) if rounds else None


def _promising(labels: Labels, target: float) -> list[int]:
    """Return the labels that reach a fidelity with the least load or total generation time."""
    enough = np.flatnonzero(labels.fidelity >= target - 1e-12)
    by_load = enough[np.lexsort((labels.total[enough], labels.load[enough]))]
    by_time = enough[np.lexsort((labels.load[enough], labels.total[enough]))]
    front = _front(labels, by_load)
    return list(
        dict.fromkeys(
            [
                *front[:LABELS_PER_RANKING],
                *by_load[:LABELS_PER_RANKING].tolist(),
                *by_time[:2].tolist(),
            ]
        )
    )


def _front(labels: Labels, order: IntArray) -> list[int]:
    """Return the Pareto front of load and generation time, given an `order` by load."""
    front: list[int] = []
    least = 1 << 60
    for index in order.tolist():
        if labels.total[index] < least:
            front.append(index)
            least = int(labels.total[index])
    return front


@lru_cache(maxsize=65536)
def _schedule_tree(chain: Chain, tree: ProtocolTree) -> Protocol | None:
    """Return the shortest backward or forward schedule of a tree, or `None` if none fits."""
    raise_if_stopped()
    protocols = [builder.protocol for builder in place_backward(chain, tree)]
    with suppress(Unmappable):
        protocols.append(protocol_of(chain, map_tree(chain, tree)))
    return min(protocols, key=length_of, default=None)
