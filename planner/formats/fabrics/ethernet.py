"""Cables between named devices: tells switches from servers, and imports the fabric as RoCE."""

import re
from collections import Counter, defaultdict
from collections.abc import Collection, Mapping, Sequence
from fractions import Fraction

from planner.formats.fabrics.importer import FABRIC_OPTIONS, fabric_data
from planner.formats.fabrics.inventory import UNNAMED_PORT, clean_name, matching
from planner.formats.fabrics.links import End, Link
from planner.formats.fabrics.report import MANAGEMENT_NAME, Finding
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

_SWITCH_NAME = re.compile(
    r"leaf|spine|switch|core|(?<![a-z])(sw|tor|aggr?|t[0-2])(?![a-z])", re.IGNORECASE
)
_SWITCH_PORT = re.compile(r"swp\d|[Ee]thernet-?\d|e\d+-\d|(et|xe|ge)-\d")


def port_of(device: str, port: str, place: object = "") -> End:
    """Return one end of a cable; a port without a name is called after the cable's `place`."""
    device, port = clean_name(device), port or f"{UNNAMED_PORT} {place})"
    return End("adapter", device, port, f"{device} {port}")


def data_at_one_rate(
    file: Source, cables: Sequence[Link], options: Options, is_switch: Mapping[str, bool] = {}
) -> InstanceData:
    """Return `ethernet_data` for a format without rates, which needs the option `rate`."""
    if "rate" not in options:
        raise options.refuse("rate", "the cables have no rates", "Add `--option rate=400G`, say.")
    rate = 8 * Fraction(options.quantity("rate", LINK_RATE, ""))
    speed = rate_text(rate)
    ends = (end for link in cables for end in (link.near, link.far))
    roles = {end.device: True for end in ends if _SWITCH_PORT.match(end.port)}
    roles |= {clean_name(device): role for device, role in is_switch.items()}
    rated = [link._replace(speed=speed) for link in cables]
    return ethernet_data(file, rated, options, {speed: rate}, is_switch=roles)


def ethernet_data(
    file: Source,
    cables: Sequence[Link],
    options: Options,
    rates: Mapping[str, Fraction],
    *doubts: Finding,
    is_switch: Mapping[str, bool] = {},
) -> InstanceData:
    """Return `fabric_data`; `rates` has the bit/s of each speed, `is_switch` the known roles."""
    ends = [end for link in cables for end in (link.near, link.far)]
    devices = {end.device for end in ends}
    found = [Finding("Similar names", list(lookalike_notes(sorted(devices), "devices"))), *doubts]
    if "switches" in options:
        switches = matching(options, "switches", devices)
    else:
        excluded = matching(options, "exclude", devices | {end.description for end in ends})
        kept = [link for link in cables if excluded.isdisjoint((link.near.device, link.far.device))]
        switches = _guess_switches(kept, is_switch)
        title = "Devices taken as switches, which the option `switches` corrects"
        found.append(Finding(title, sorted(switches, key=natural)))

    def typed(end: End) -> End:
        return (
            end._replace(kind="switch", description=end.device) if end.device in switches else end
        )

    cables = [link._replace(near=typed(link.near), far=typed(link.far)) for link in cables]
    return fabric_data(
        file, cables, options, doubts=found, rate_of=rates.__getitem__, protocol="roce"
    )


def _guess_switches(cables: Collection[Link], is_switch: Mapping[str, bool]) -> set[str]:
    """Return the devices named like switches, and those not cabled like servers.

    A server is cabled only to devices named like switches, or to one device by a few cables.
    """
    peers: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for link in cables:
        peers[link.near.device][link.far.device] += 1
        peers[link.far.device][link.near.device] += 1
    named = {device for device in peers if is_switch.get(device, _SWITCH_NAME.search(device))}
    # A management switch, unlike a management server, has neighbours that are no switches.
    named |= {x for x in peers if MANAGEMENT_NAME.search(x) and len(peers[x].keys() - named) > 1}
    return named | {
        device
        for device, own in peers.items()
        if device not in is_switch and not named.issuperset(own)
        if len(own) > 1 or own.total() > SERVER_PORTS
    }
