"""UDP source ports that steer each subflow onto its path, if ECMP hashes with a known CRC.

The assumed switches hash source address, target address, protocol, source port and target port, in
network order. A path has up to three choices: the uplink of its leaf, the core switch, and the lane
(parallel link) down to the target's leaf. For each choice, a switch takes the hash modulo the
number of its working next hops. The hash is rotated right between two choices.

CRCs are affine: the hash with source port p is the hash with port 0, XOR a value that depends only
on p. One table of these values therefore serves all addresses (Zhang et al., USENIX ATC 2021,
"Hashing linearity enables relative path control in data centers").
"""

import binascii
import struct
from typing import NamedTuple

import numpy as np

from planner.formats.flow_splitting.plans.addresses import Address
from planner.formats.flow_splitting.plans.probes import PORTS
from planner.formats.flow_splitting.plans.rows import PartRow
from planner.formats.options import MissingOptionError, Options
from planner.models.base.arrays import BoolArray, IntArray
from planner.models.flow_splitting.instance import FlowSplitting
from planner.models.flow_splitting.network.routes import Routes

UDP_PROTOCOL = 17
ROCE_PORT = 4791
"""The UDP target port of RoCEv2."""
FIRST_TRIES_PER_PATH = 8
"""A first attempt tries this many ports per possible path, and only a second one tries all `PORTS`,
the dynamic UDP ports. It only saves time."""


class _Choice(NamedTuple):
    """Whether each next hop of a switch works, and the index of the one that the plan takes."""

    works: BoolArray
    planned: int


def crc_ports(
    instance: FlowSplitting, subflows: list[PartRow], address: dict[int, Address], options: Options
) -> list[int]:
    """Return the first port that is hashed onto the path of each subflow, given address[host]."""
    fabric = instance.view.fabric
    assert fabric is not None
    is_crc32 = options.choice("hash", ("crc32", "crc16"), "crc32") == "crc32"
    crc = binascii.crc32 if is_crc32 else binascii.crc_hqx
    bits = 32 if is_crc32 else 16
    seed = options.whole("seed", 0, least=0, most=2**bits - 1)
    rotate = options.whole("rotate", 6, least=0, most=bits - 1)

    # What each source port XORs into the hash. Bytes before the port do not affect this value, so
    # it is computed from the last four bytes of the key: the source port and the target port.
    port_effect = np.array(
        [crc(struct.pack("!HH", port, 0), 0) ^ crc(bytes(4), 0) for port in PORTS]
    )

    # `Routes` numbers the `count` possible paths of a flow in one step of the workload.
    routes_of_step = [Routes(fabric, step.flows) for step in instance.view.steps]

    ports = []
    for subflow in subflows:
        routes = routes_of_step[subflow.step]
        choices = _choices(routes, subflow)
        sender, receiver = subflow.nics
        addresses = address[sender].packed + address[receiver].packed
        hash_of_port_0 = crc(addresses + struct.pack("!BHH", UDP_PROTOCOL, 0, ROCE_PORT), seed)

        hashes = port_effect[: FIRST_TRIES_PER_PATH * routes.count] ^ hash_of_port_0
        takes_path = _takes_path(hashes, choices, bits=bits, rotate=rotate)
        if not takes_path.any():
            hashes = port_effect ^ hash_of_port_0
            takes_path = _takes_path(hashes, choices, bits=bits, rotate=rotate)
        if not takes_path.any():
            path = ">".join(subflow.path)
            message = f"under this hash no port leads from {subflow.source} along {path}"
            raise MissingOptionError(f"{message}; use the option `rotate` to hash other bits")
        ports.append(PORTS[int(takes_path.argmax())])
    return ports


def _choices(routes: Routes, subflow: PartRow) -> list[_Choice]:
    """Return the choices of uplink, core switch and lane down; none for a path within a leaf."""
    if len(subflow.path) <= 1:  # `path` lists the switches.
        return []

    # works[lane up, spine, core, lane down] says whether the subflow could take that path.
    # A path's `width` is the rate of its slowest link, and 0 if it cannot be used.
    all_routes = np.arange(routes.count).reshape(routes.shape)
    works = routes.width(np.array([subflow.flow]), all_routes) > 0
    uplink_works = np.asarray(works.any(axis=(2, 3)))  # [lane up, spine]

    # `path_number` is the leaf's uplink, numbered as spine * lanes + lane.
    spine, up_lane = divmod(subflow.path_number, routes.fabric.lanes)
    has_planes = routes.fabric.port is not None
    if not has_planes:  # The leaf chooses among all its links, spine by spine.
        uplink = _Choice(uplink_works.T.ravel(), subflow.path_number)
    else:  # The lanes are planes (copies of the fabric), of which the NIC has chosen one.
        uplink = _Choice(uplink_works[up_lane], spine)

    beyond_uplink = works[up_lane, spine]  # [core, lane down]
    core = _Choice(beyond_uplink.any(axis=1), subflow.core)

    _, down_lane = subflow.lanes
    downlink_works = beyond_uplink[subflow.core]
    has_choice_of_lane = len(downlink_works) > 1
    downlink = _Choice(downlink_works, planned=down_lane if has_choice_of_lane else 0)
    return [uplink, core, downlink]


def _takes_path(hashes: IntArray, choices: list[_Choice], bits: int, rotate: int) -> BoolArray:
    """Return, for each hash of so many `bits`, whether every switch makes the planned choice."""
    takes_path = np.ones(len(hashes), dtype=np.bool_)
    for works, planned in choices:
        # A switch counts only its working next hops.
        chosen_rank = hashes % max(1, works.sum())
        planned_rank = works[:planned].sum()
        takes_path &= works[planned] & (chosen_rank == planned_rank)

        # Rotate right for the next choice.
        low_bits = hashes % 2**rotate
        hashes = (hashes >> rotate) | (low_bits << (bits - rotate))
    return takes_path
