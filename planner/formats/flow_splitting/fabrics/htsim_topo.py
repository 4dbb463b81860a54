"""Reads the `.topo` files of the packet simulator htsim: fat-trees of two or three tiers.

    Nodes 16
    Tiers 2
    Podsize 16
    Tier 0
    Downlink_speed_Gbps 400
    Radix_Down 4
    Radix_Up 4
    Tier 1
    Downlink_speed_Gbps 400
    Radix_Down 8
    Bundle 2

Tier 0 holds the top-of-rack (ToR) switches, tier 1 the aggregation switches, and tier 2 the core.
A tier's speed, latency and `Bundle` (the parallel links between two switches) describe its links
downwards. Within a pod, every ToR switch is linked to every aggregation switch. With two tiers
there is one pod. Devices are numbered in the order hosts, ToR, aggregation and core switches.
"""

from collections.abc import Callable
from dataclasses import dataclass, replace
from fractions import Fraction

from planner.formats.accounting import note, note_unused_keys
from planner.formats.fabrics.wiring import Cable, Wiring
from planner.formats.source import Source, whole

MOST_HOSTS = 100_000
_FORM = "Write `Nodes`, `Tiers`, `Podsize` and per `Tier` speed, radixes, latency and bundle."

_TIER_KEYS = {
    "downlink_speed_gbps": "speed",
    "radix_down": "down",
    "radix_up": "up",
    "bundle": "bundle",
    "downlink_latency_ns": "latency",
    "switch_latency_ns": "switch_latency",
}
"""The settings of a tier, with the short names that the code and its messages use.

`down` and `up` count the ports of one switch towards the tier below and the tier above.
"""
_UNUSED_KEYS = {"oversubscribed", "queue_down", "queue_up"}

_Settings = dict[str, int]
"""The values of the header, or of one tier."""


@dataclass(frozen=True, slots=True)
class FatTree:
    """The wiring of a `.topo` file and the names of its devices by number."""

    wiring: Wiring
    name: Callable[[int], str]
    first_agg: int
    """The device number of the first aggregation switch."""
    first_core: int
    """The device number of the first core switch."""
    aggs_per_pod: int

    def without(self, agg: int, link: int) -> "FatTree | None":
        """Return the network without uplink `link` of aggregation switch `agg`; `None` if absent.

        `agg` counts from the first aggregation switch. Of a bundle, only one link fails.
        """
        # This is htsim's formula for the core switch of a failed link. It differs from the wiring,
        # in which core c serves position c % aggs_per_pod, so the cable may not exist.
        agg_in_pod = agg % self.aggs_per_pod
        core = agg_in_pod * self.aggs_per_pod + link
        ends = (self.first_agg + agg, self.first_core + core)

        cables = list(self.wiring.cables)
        for index, cable in enumerate(cables):
            if (cable.a, cable.b) == ends:
                del cables[index]
                return replace(self, wiring=replace(self.wiring, cables=tuple(cables)))
        return None


@dataclass(frozen=True, slots=True)
class _Sizes:
    hosts: int
    pods: int
    tors_per_pod: int
    aggs_per_pod: int
    cores: int


def read_topo(file: Source) -> FatTree:
    """Return the network of a `.topo` file; raises `InputError` with its errors."""
    header, tiers = _read_settings(file)
    _check_required(file, header, tiers)
    file.stop_if_faulty()

    sizes = _sizes(file, header, tiers)
    file.stop_if_faulty()
    return _fat_tree(sizes, tiers)


def _fat_tree(sizes: _Sizes, tiers: list[_Settings]) -> FatTree:
    """Return the network, with its cables tier by tier."""
    tor_count = sizes.pods * sizes.tors_per_pod
    first_tor = sizes.hosts
    first_agg = first_tor + tor_count
    first_core = first_agg + sizes.pods * sizes.aggs_per_pod

    rates = [Fraction(tier["speed"] * 10**9) for tier in tiers]
    latencies = [Fraction(tier["latency"] + tier["switch_latency"], 10**9) for tier in tiers]

    def bundle(lower: int, upper: int, tier: int) -> list[Cable]:
        cable = Cable(lower, upper, rate=rates[tier], latency=latencies[tier])
        return [cable] * tiers[tier]["bundle"]

    cables = []
    hosts_per_tor = tiers[0]["down"]
    for host in range(sizes.hosts):
        cables += bundle(host, first_tor + host // hosts_per_tor, tier=0)

    for tor in range(tor_count):
        pod = tor // sizes.tors_per_pod
        for agg in range(pod * sizes.aggs_per_pod, (pod + 1) * sizes.aggs_per_pod):
            cables += bundle(first_tor + tor, first_agg + agg, tier=1)

    # A core switch is linked to the aggregation switch at the same position in every pod.
    for core in range(sizes.cores):
        for pod in range(sizes.pods):
            agg = pod * sizes.aggs_per_pod + core % sizes.aggs_per_pod
            cables += bundle(first_agg + agg, first_core + core, tier=2)

    def name(device: int) -> str:
        for prefix, first in (("core", first_core), ("agg", first_agg), ("tor", first_tor)):
            if device >= first:
                return f"{prefix}{device - first}"
        return f"host{device}"

    switches = tuple(range(first_tor, first_core + sizes.cores))
    wiring = Wiring(hosts=tuple(range(sizes.hosts)), switches=switches, cables=tuple(cables))
    return FatTree(
        wiring, name, first_agg=first_agg, first_core=first_core, aggs_per_pod=sizes.aggs_per_pod
    )


def _read_settings(file: Source) -> tuple[_Settings, list[_Settings]]:
    """Return the settings before the first `Tier` line, and those of each tier."""
    header: _Settings = {}
    tiers: dict[int, _Settings] = {}
    tier: int | None = None  # The tier that is being read; `None` in the header.
    first_line_of: dict[tuple[int | None, str], int] = {}
    for line, words in file.lines():
        key = words[0].lower()
        value = whole(words[1]) if len(words) == 2 else None  # `None` unless an integer.
        if value is None:
            message = f"`{' '.join(words)[:60]}` is not a name and an integer"
            file.add_error("import-syntax", message, _FORM, line=line)
            continue
        if key == "tier":
            tier = value
            tiers.setdefault(tier, {"bundle": 1, "latency": 0, "switch_latency": 0})
            continue

        first_line = first_line_of.setdefault((tier, key), line)
        if first_line != line:
            message = f"line {first_line} has `{words[0]}` too"
            fix = "Keep one of the two, or add the missing `Tier` line."
            file.add_error("duplicate-key", message, fix, line=line)
        elif tier is not None and key in _TIER_KEYS:
            tiers[tier][_TIER_KEYS[key]] = value
        elif tier is None and key in ("nodes", "tiers", "podsize"):
            header[key] = value
        elif key not in _UNUSED_KEYS:
            message = f"`{words[0]}` is not a known setting"
            file.add_error("import-syntax", message, _FORM, line=line)
    file.stop_if_faulty()

    note_unused_keys((key for _, key in first_line_of if key in _UNUSED_KEYS), is_warning=False)
    note("An absent `Bundle` is read as 1, and an absent latency as 0.", is_warning=False)

    announced_tiers = list(range(header.get("tiers", 0)))
    if sorted(tiers) != announced_tiers or len(tiers) not in (2, 3):
        message = f"there are values for the tiers {sorted(tiers)}"
        fix = "Give `Tiers 2` or `Tiers 3`, and values for each of them, counted from 0."
        file.stop("import-unsupported", message, fix)

    if len(tiers) == 2:
        header.setdefault("podsize", header.get("nodes", 0))
    return header, [tiers[number] for number in announced_tiers]


def _check_required(file: Source, header: _Settings, tiers: list[_Settings]) -> None:
    """Add an error for each required setting that is missing or zero, and for too many hosts."""
    missing = [key.capitalize() for key in ("nodes", "podsize") if not header.get(key)]
    for number, tier in enumerate(tiers):
        is_top = number == len(tiers) - 1
        keys = ("speed", "down", "bundle") if is_top else ("speed", "down", "up", "bundle")
        missing += [f"tier {number}: {key}" for key in keys if not tier.get(key)]
    for name in missing:
        file.add_error("import-syntax", f"{name} is missing or zero", _FORM)

    if header.get("nodes", 0) > MOST_HOSTS:
        message = f"more than {MOST_HOSTS} nodes"
        file.add_error("import-unsupported", message, "Take a smaller network.")


def _sizes(file: Source, header: _Settings, tiers: list[_Settings]) -> _Sizes:
    """Return the numbers of devices; add an error where radixes, bundles and hosts do not fit."""

    def require(condition: bool, message: str) -> None:
        if not condition:
            file.add_error("import-count", message, "Correct the radixes, bundles or sizes.")

    hosts, podsize = header["nodes"], header["podsize"]
    tor, agg = tiers[:2]
    require(hosts % podsize == 0, f"{hosts} nodes are not a multiple of the pod size {podsize}")
    require(podsize % tor["down"] == 0, f"a pod of {podsize} hosts does not fill its ToR switches")
    require(tor["bundle"] == 1, "hosts with several links are not supported")
    require(tor["up"] % agg["bundle"] == 0, "the ToR uplinks do not fill their bundles")

    pods = hosts // podsize
    tors_per_pod = podsize // tor["down"]
    aggs_per_pod = tor["up"] // agg["bundle"]
    agg_downlinks = tors_per_pod * agg["bundle"]
    require(agg["down"] == agg_downlinks, f"tier 1 needs Radix_Down {agg_downlinks}")

    cores = 0
    if len(tiers) == 3:
        core = tiers[2]
        require(agg["up"] % core["bundle"] == 0, "the uplinks of tier 1 do not fill")
        cores = aggs_per_pod * (agg["up"] // core["bundle"])
        core_downlinks = pods * core["bundle"]
        require(core["down"] == core_downlinks, f"tier 2 needs Radix_Down {core_downlinks}")
    else:
        require(pods == 1, "a network of two tiers has one pod, so `Podsize` must equal `Nodes`")
    return _Sizes(
        hosts=hosts, pods=pods, tors_per_pod=tors_per_pod, aggs_per_pod=aggs_per_pod, cores=cores
    )
