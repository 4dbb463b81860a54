"""Imports a list of Ethernet cables as a RoCE fabric, and tells its switches from its servers.

A cable list names the devices and ports at both ends, but seldom their roles. Unless the option
`switches` lists the switches, they are guessed from the devices' names and cabling, and
`roles.py` checks the guess against the fabric that it gives.

A cable is a `Link` with the ends `near` and `far`, and its `speed` as a text. Each `End` is a port
of a device. A `Finding` is a title and a list of items for the import's report.
"""

import re
import shlex
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from fractions import Fraction

from planner.formats.fabrics.importer import FABRIC_OPTIONS, fabric_data
from planner.formats.fabrics.inventory import UNNAMED_PORT, clean_name, matching
from planner.formats.fabrics.links import End, Link
from planner.formats.fabrics.report import Finding
from planner.formats.fabrics.roles import SWITCH_NAME, as_patterns, best_readings
from planner.formats.fabrics.side_networks import MANAGEMENT_NAME
from planner.formats.fabrics.units import rate_text
from planner.formats.options import Options
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.models.base.lookalikes import lookalike_notes
from planner.models.base.quantities import LINK_RATE
from planner.models.descriptions.hostlist import natural

ETHERNET_OPTIONS = {
    "rate": "the rate of cables that have none in the file, such as 400G",
    "switches": "the devices that forward, such as leaf*,spine* (default: guessed, and listed)",
    **FABRIC_OPTIONS,
}
SERVER_PORTS = 8
"""Most cables to a single neighbour with which a device is still guessed to be a server."""

_SWITCH_PORT = re.compile(r"swp\d|[Ee]thernet-?\d|e\d+-\d|(et|xe|ge)-\d")
"""Port names that only switches use, such as `swp1`, `Ethernet1/1` and `et-0/0/1`."""
_SURE_SWITCH_PORT = re.compile(r"swp\d|[Ee]thernet-?\d+/\d|(et|xe|ge)-\d")
"""Those of them that few servers have even in a typed sheet, where `Ethernet1` may be a NIC."""
MAX_SWITCH_SHARE = 0.8
"""The largest plausible share of switches among the devices; three tiers with rails have 0.6."""


def port_of(device: str, port: str, place: object = "") -> End:
    """Return one end of a cable; a port without a name is called after the cable's `place`.

    Every end begins as a server's adapter. `ethernet_data` later marks those on switches.
    """
    device = clean_name(device)
    if not port:
        port = f"{UNNAMED_PORT} {place})"  # Such as `(line 7)`; the constant is `(line`.
    return End(kind="adapter", device=device, port=port, description=f"{device} {port}")


def data_at_one_rate(
    file: Source, cables: Sequence[Link], options: Options, is_switch: Mapping[str, bool] = {}
) -> InstanceData:
    """Return `ethernet_data` for a format without rates, which needs the option `rate`.

    `is_switch` holds the roles that the file states, by device name.
    """
    if "rate" not in options:
        raise options.refuse("rate", "the cables have no rates", "Add the option `rate=400G`, say.")
    bytes_per_second = options.quantity("rate", LINK_RATE, "")  # The empty default is never read.
    bits_per_second = 8 * Fraction(bytes_per_second)
    speed = rate_text(bits_per_second)
    rated_cables = [link._replace(speed=speed) for link in cables]

    return ethernet_data(
        file,
        rated_cables,
        options,
        {speed: bits_per_second},
        is_switch={clean_name(device): role for device, role in is_switch.items()},
        likely_switches={end.device for end in _ends(cables) if _SWITCH_PORT.match(end.port)},
    )


def ethernet_data(
    file: Source,
    cables: Sequence[Link],
    options: Options,
    rates: Mapping[str, Fraction],
    *doubts: Finding,
    is_switch: Mapping[str, bool] = {},
    likely_switches: Collection[str] = (),
) -> InstanceData:
    """Return the cluster description or instance of an Ethernet fabric.

    Parameters
    ----------
    rates
        The bit/s of each `speed` of the cables.
    doubts
        What the reader of the file has found, for the import's report.
    is_switch
        The roles of the devices for which they are known.
    likely_switches
        The devices that are first guessed to be switches, unless their role is known.
    """
    devices = {end.device for end in _ends(cables)}
    similar_names = list(lookalike_notes(sorted(devices), "devices"))
    findings = [Finding("Similar names", similar_names), *doubts]

    if "switches" in options:
        switches = matching(options, "switches", devices)
    else:
        switches = _find_switches(cables, options, is_switch, likely_switches)
        title = "Devices taken as switches, which the option `switches` corrects"
        findings.append(Finding(title, sorted(switches, key=natural)))

    def with_role(end: End) -> End:
        if end.device in switches:
            return end._replace(kind="switch", description=end.device)
        return end

    cables = [link._replace(near=with_role(link.near), far=with_role(link.far)) for link in cables]
    return fabric_data(
        file, cables, options, doubts=findings, rate_of=rates.__getitem__, protocol="roce"
    )


def _ends(cables: Collection[Link]) -> list[End]:
    return [end for link in cables for end in (link.near, link.far)]


def _find_switches(
    cables: Sequence[Link],
    options: Options,
    is_switch: Mapping[str, bool],
    likely_switches: Collection[str],
) -> set[str]:
    """Return the switches; raises `InputError` if several readings are better than the guess."""
    # The option `exclude` names devices or ports, and a pattern that matches nothing is an error.
    names = {name for end in _ends(cables) for name in (end.device, end.description)}
    excluded = matching(options, "exclude", names)
    cables = [link for link in cables if excluded.isdisjoint((link.near.device, link.far.device))]
    guess = _guess_switches(cables, dict.fromkeys(likely_switches, True) | dict(is_switch))

    imported = [
        link
        for link in cables
        if excluded.isdisjoint((link.near.description, link.far.description))
    ]
    readings = best_readings(imported, guess, is_switch)
    if len(readings) == 1:
        return set(readings[0])

    devices = {end.device for end in _ends(cables)}
    values = [f"`switches={shlex.quote(as_patterns(each, devices))}`" for each in readings]
    message = "names and cables do not show which devices are switches"
    raise options.refuse("switches", message, f"Add the option {' or '.join(values)}.")


def _devices_with_switch_ports(cables: Collection[Link]) -> set[str]:
    """Return the devices whose ports are named like a switch's; none if the servers' are too."""
    ends = _ends(cables)
    devices = {end.device for end in ends}
    matching_devices = {end.device for end in ends if _SURE_SWITCH_PORT.match(end.port)}
    if len(matching_devices) > MAX_SWITCH_SHARE * len(devices):
        return set()
    return matching_devices


def _guess_switches(cables: Collection[Link], is_switch: Mapping[str, bool]) -> set[str]:
    """Return the devices that are named like switches, or are not cabled like servers."""
    cables_by_peer: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for link in cables:
        cables_by_peer[link.near.device][link.far.device] += 1
        cables_by_peer[link.far.device][link.near.device] += 1

    # A core switch is cabled like a server on rails, so only its name or its ports can tell.
    has_switch_ports = _devices_with_switch_ports(cables)
    named_switches = set()
    for device, peers in cables_by_peer.items():
        looks_like_switch = SWITCH_NAME.search(device) is not None
        looks_like_switch |= device in has_switch_ports and len(peers) > 1
        if is_switch.get(device, looks_like_switch):
            named_switches.add(device)

    # A name from the management network, such as `mgmt1` or `oob2`, may be that of a switch or of a
    # server. Only a switch has several peers that are not switches.
    named_switches |= {
        device
        for device, peers in cables_by_peer.items()
        if MANAGEMENT_NAME.search(device) and len(peers.keys() - named_switches) > 1
    }

    # A device of unknown role is a server if it is cabled only to named switches, or to a single
    # device by a few cables. Any other is a switch.
    switches = set(named_switches)
    for device, peers in cables_by_peer.items():
        if device in is_switch or named_switches.issuperset(peers):
            continue
        if len(peers) > 1 or peers.total() > SERVER_PORTS:
            switches.add(device)
    return switches
