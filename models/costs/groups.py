"""Bytes and seconds of the communication in tensor, context and expert groups.

Each function prices the forward pass of one layer on one GPU.
"""

import functools

import numpy as np

from planner.models.costs.collectives import ring_seconds
from planner.models.costs.layout import Values
from planner.models.costs.parts import Links
from planner.models.costs.setting import Setting
from planner.models.costs.tensors import ACTIVATION_BYTES
from planner.models.costs.widths import Experts, Widths


def exposed(seconds: Values, cover: Values, share: Values) -> Values:
    """Return what communication adds to `cover` seconds of computing that it overlaps with.

    What exceeds the cover counts in full. The rest slows the computing down by `share` of itself.
    """
    return seconds - (1 - share) * np.minimum(seconds, cover)


def _leaves_domain(links: Links, span: Values) -> Values:
    """Return whether some group of `span` consecutive GPUs lies in several NVLink domains."""
    return (links.domain % span != 0) & (not links.is_one_domain)


@functools.lru_cache(maxsize=4_096)
def smallest_piece(span: int, domain: int, gpus: int) -> int:
    """Return the fewest GPUs that a group has in one domain, if groups of `span` fill `gpus`."""
    end = gpus - gpus % span
    cuts = np.union1d(np.arange(0, end + 1, span), np.arange(0, end, domain))
    return int(np.diff(cuts).min(initial=span))


def link_share(links: Links, members: Values, span: Values) -> Values:
    """Return the multiple of `links.inside` that a group among `span` consecutive GPUs reaches."""
    share: Values = 1.0
    if links.is_mesh and links.domain > 1:
        share = np.clip(members - 1, 1, links.domain - 1) / (links.domain - 1)
    if links.package is None:
        return share
    is_in_package = links.package.dies % span == 0
    return np.maximum(share, is_in_package * links.package.bandwidth / links.inside)


def _inside_rate(setting: Setting, members: Values, span: Values) -> Values:
    """Return the bytes per second that a GPU sends to the other members of a group in a domain."""
    links = setting.links
    rate = links.inside * setting.fit.link_efficiency / (1 + setting.fit.small_group_loss / members)
    return rate * link_share(links, members, span)


def _outside_rate(setting: Setting, senders: Values, uplinks: Values) -> Values:
    """Return the B/s of each of a domain's `senders`, where the `uplinks` take so many s/B."""
    efficiency = setting.fit.network_efficiency
    rate = np.maximum(setting.links.outside * efficiency, 1.0) / senders  # Keeps costs finite.
    return rate / np.maximum(rate * uplinks / efficiency, 1.0)


def _exchange_uplinks(links: Links, gpus: Values, places: Values) -> Values:
    """Return the uplinks' seconds per byte that leaves one of the `places` of an all-to-all."""
    return links.uplinks("all_to_all", gpus, 1) * places / np.maximum(places - 1, 1)


def _ring(setting: Setting, size: Values, members: Values) -> Values:
    """Return the seconds of a reduce-scatter or all-gather round consecutive GPUs."""
    links = setting.links
    rate = _inside_rate(setting, members, members)
    inside = ring_seconds(size, members, rate, setting.fit.hop_time)
    # Groups that straddle domains share a domain's NICs with a neighbour.
    sharers = 1 + (members % links.domain != 0)
    outside_rate = _outside_rate(setting, sharers, links.uplinks("ring", members, 1))
    outside = ring_seconds(size, members, outside_rate, links.latency)
    return np.maximum(inside * (links.domain > 1), outside * _leaves_domain(links, members))


def tensor_seconds(setting: Setting, hidden: int) -> Values:
    """Return the seconds of one all-reduce of a block's output, or of its two halves."""
    tensor = setting.layout.tensor
    output = ACTIVATION_BYTES * setting.group_tokens * hidden
    return (tensor > 1) * setting.fit.collective_time + 2 * _ring(setting, output, tensor)


def exchanges_heads(setting: Setting, widths: Widths) -> bool:
    """Return whether context ranks use all-to-alls (DeepSpeed-Ulysses) instead of a ring.

    Transformer Engine's ring has no attention sinks.
    """
    has_sinks = widths.attention is not None and widths.attention.has_sinks
    return has_sinks and setting.layout.framework == "megatron"


def context_bytes(setting: Setting, widths: Widths) -> Values:
    """Return the bytes that a GPU sends to its context group in a forward pass."""
    layout, attention = setting.layout, widths.attention
    if attention is None:
        return 0.0
    width = attention.keys_and_values / setting.key_value_split(widths)
    if exchanges_heads(setting, widths):
        # Each other rank gets its share of the heads, of the queries and the output too.
        width = (width + (attention.queries + attention.output) / layout.tensor) / layout.context
    return ACTIVATION_BYTES * setting.group_tokens * width * (layout.context - 1)


def context_seconds(setting: Setting, widths: Widths) -> Values:
    """Return the seconds of a context ring, in which a GPU sends to one peer, on its own NIC."""
    layout = setting.layout
    links = setting.links
    size = context_bytes(setting, widths)
    steps = layout.context - 1
    inside = size / _inside_rate(setting, 2, layout.tensor * layout.context) * (links.domain > 1)
    uplinks = links.uplinks("ring", layout.context, layout.tensor)
    if exchanges_heads(setting, widths):
        uplinks = _exchange_uplinks(links, layout.tensor * layout.context, layout.context)
    outside = size / _outside_rate(setting, links.domain, uplinks) + steps * links.latency
    leaves = _leaves_domain(links, layout.tensor * layout.context)
    # DeltaNet and Mamba hand on a small state, so only the steps count for them.
    return np.maximum(inside, outside * leaves) + steps * setting.fit.context_time


def copies_sent(experts: Experts, places: Values, *, one_per_place: bool) -> Values:
    """Return how many copies of a token leave one of `places` that hold equally many experts."""
    elsewhere = 1 - 1 / places
    if one_per_place:
        return (places - 1) * (1 - elsewhere**experts.per_token)
    return experts.per_token * elsewhere


def expert_bytes(setting: Setting, experts: Experts, hidden: int, places: Values) -> Values:
    """Return the bytes that a GPU dispatches to the other `places` of its expert group."""
    tokens = ACTIVATION_BYTES * setting.own_tokens * hidden
    one_per_place = setting.layout.recipe.dispatcher != "alltoall"
    return tokens * copies_sent(experts, places, one_per_place=one_per_place)


def expert_seconds(setting: Setting, experts: Experts, hidden: int) -> Values:
    """Return the seconds in which tokens go to their experts and come back."""
    fit = setting.fit
    layout = setting.layout
    links = setting.links
    one_per_place = layout.recipe.dispatcher != "alltoall"
    tokens = ACTIVATION_BYTES * setting.own_tokens * hidden
    leaves = _leaves_domain(links, layout.expert_gpus)
    spanned = np.maximum(np.ceil(layout.expert_gpus / links.domain), 2)
    domains = np.minimum(1 + leaves * (spanned - 1), layout.expert)
    neighbours = np.ceil(layout.expert / domains)

    inside_bytes = expert_bytes(setting, experts, hidden, layout.expert)
    inside = (
        inside_bytes / _inside_rate(setting, neighbours, layout.expert_gpus) * (links.domain > 1)
    )
    # The smallest piece has the busiest NICs: it receives as if all pieces were that small.
    spans = np.unique(layout.expert_gpus)
    pieces = np.array([smallest_piece(span, links.domain, links.gpus) for span in spans.tolist()])
    piece = pieces[np.searchsorted(spans, layout.expert_gpus)]
    places = np.clip(layout.expert_gpus / piece, domains, layout.expert)
    outside_bytes = expert_bytes(setting, experts, hidden, places)
    uplinks = _exchange_uplinks(links, layout.expert_gpus, places)
    outside_rate = _outside_rate(setting, links.domain, uplinks) * fit.exchange_efficiency
    messages = (domains - 1) * (1 if one_per_place else neighbours)
    outside = outside_bytes / outside_rate + messages * links.latency
    exchange = np.maximum(inside, outside) + (layout.expert > 1) * fit.collective_time / 2

    gathered = tokens * experts.per_token * layout.expert_tensor
    gather = _ring(setting, gathered, layout.expert_tensor)
    gather_start = (layout.expert_tensor > 1) * fit.collective_time / 2
    return 2 * (exchange + gather + gather_start)
