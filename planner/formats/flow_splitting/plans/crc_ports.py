"""UDP source ports that steer each subflow onto its path, if ECMP hashes with a known CRC.

The assumed switches hash source address, target address, protocol, source port and target port, in
network order. A path has up to three choices: the uplink of its leaf, that of its spine, and the
lane (parallel link) down to the target's leaf. A core switch with parallel links makes a fourth.
For each choice, a switch takes the hash modulo the number of its working next hops. The hash is
rotated right between two choices.

CRCs are affine: the hash with source port p is the hash with port 0, XOR a value that depends only
on p. One table of these values therefore serves all addresses (Zhang et al., USENIX ATC 2021,
"Hashing linearity enables relative path control in data centers").
"""

import binascii
import itertools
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
SUBFLOWS_PER_BLOCK = 1024
PORTS_PER_BLOCK = 32


class _Choice(NamedTuple):
    """One switch's choice of a next hop, with an entry for each subflow."""

    hops: IntArray
    """The number of working next hops, but at least 1."""
    rank: IntArray
    """The position of the planned next hop among these; -1 if it is down."""

    def take(self, subflows: IntArray) -> "_Choice":
        return _Choice(self.hops[subflows], self.rank[subflows])


class _Hash:
    """The switches' hash function, as the options describe it."""

    def __init__(self, options: Options) -> None:
        is_crc32 = options.choice("hash", ("crc32", "crc16"), "crc32") == "crc32"
        self._crc = binascii.crc32 if is_crc32 else binascii.crc_hqx
        self._bits = 32 if is_crc32 else 16
        self._seed = options.whole("seed", 0, least=0, most=2**self._bits - 1)
        self._rotate = options.whole("rotate", 6, least=0, most=self._bits - 1)

        # What each source port XORs into the hash. Bytes before the port do not affect this value,
        # so it is computed from the last four bytes of the key: the source and the target port.
        port_hashes = np.array([self._crc(struct.pack("!HH", port, 0), 0) for port in PORTS])
        self._port_effect = port_hashes ^ self._crc(bytes(4), 0)

    def with_port_0(self, subflows: list[PartRow], address: dict[int, Address]) -> IntArray:
        """Return each subflow's hash with the source port 0."""
        packed = {host: each.packed for host, each in address.items()}
        rest = struct.pack("!BHH", UDP_PROTOCOL, 0, ROCE_PORT)
        pairs = (subflow.nics for subflow in subflows)
        keys = (packed[sender] + packed[receiver] + rest for sender, receiver in pairs)
        return np.array([self._crc(key, self._seed) for key in keys], dtype=np.int64)

    def first_ports(self, with_port_0: IntArray, choices: list[_Choice]) -> IntArray:
        """Return the first of `PORTS` with which each subflow takes its path; -1 for none."""
        ports = np.full(len(with_port_0), -1)
        pending = np.arange(len(ports))
        for start in range(0, len(PORTS), PORTS_PER_BLOCK):
            hashes = with_port_0[pending, None] ^ self._port_effect[start : start + PORTS_PER_BLOCK]
            takes_path = self._takes_path(hashes, [choice.take(pending) for choice in choices])

            is_found = takes_path.any(axis=1)
            ports[pending[is_found]] = PORTS[start] + takes_path[is_found].argmax(axis=1)
            pending = pending[~is_found]
            if len(pending) == 0:
                break
        return ports

    def _takes_path(self, hashes: IntArray, choices: list[_Choice]) -> BoolArray:
        """Return, for each hash[subflow, port], whether every switch makes the planned choice."""
        takes_path = np.ones(hashes.shape, dtype=np.bool_)
        for choice in choices:
            takes_path &= hashes % choice.hops[:, None] == choice.rank[:, None]

            # Rotate right for the next choice.
            low_bits = hashes & (2**self._rotate - 1)
            hashes = (hashes >> self._rotate) | (low_bits << (self._bits - self._rotate))
        return takes_path


def crc_ports(
    instance: FlowSplitting, subflows: list[PartRow], address: dict[int, Address], options: Options
) -> list[int]:
    """Return the first port that is hashed onto the path of each subflow, given address[host]."""
    fabric = instance.view.fabric
    assert fabric is not None
    switch_hash = _Hash(options)

    ports: list[int] = []
    for step, group in itertools.groupby(subflows, key=lambda subflow: subflow.step):
        of_step = list(group)
        choices = _choices(Routes(fabric, instance.view.steps[step].flows), of_step)
        with_port_0 = switch_hash.with_port_0(of_step, address)

        for block in np.array_split(
            np.arange(len(of_step)), 1 + len(of_step) // SUBFLOWS_PER_BLOCK
        ):
            found = switch_hash.first_ports(
                with_port_0[block], [each.take(block) for each in choices]
            )
            if found.min() < 0:
                raise _no_port_error(of_step[block[found.argmin()]])
            ports += found.tolist()
    return ports


def _no_port_error(subflow: PartRow) -> MissingOptionError:
    path = ">".join(subflow.path)
    message = f"under this hash no port leads from {subflow.source} along {path}"
    return MissingOptionError(f"{message}; use the option `rotate` to hash other bits")


def _choices(routes: Routes, subflows: list[PartRow]) -> list[_Choice]:
    """Return the choices of the switches along a path, for the subflows of one step."""
    flow = np.array([subflow.flow for subflow in subflows])
    up_lane, spine, core, down_lane = routes.choices(np.array([each.route for each in subflows]))
    leaves_its_leaf = np.array([len(subflow.path) > 1 for subflow in subflows])

    # works[commodity, lane up, spine, core, lane down] says whether its flows could take that path.
    first_flows, commodity_of_flow = routes.commodities(among=np.unique(flow))
    commodity = commodity_of_flow[flow]
    blocks = [(routes.rate > 0)[links].all(axis=0) for links in routes.blocks(first_flows)]
    works = np.concatenate(blocks).reshape(-1, *routes.shape)
    core_works = np.asarray(works.any(axis=4))
    uplink_works = np.asarray(core_works.any(axis=3))

    def choice(hop_works: BoolArray, planned: IntArray) -> _Choice:
        """Rank the planned hop among hop_works[subflow, hop]; within a leaf there is no choice."""
        is_earlier = np.arange(hop_works.shape[1]) < planned[:, None]
        planned_works = hop_works[np.arange(len(planned)), planned]
        rank = np.where(planned_works, (hop_works & is_earlier).sum(axis=1), -1)
        hops = np.maximum(hop_works.sum(axis=1), 1)
        return _Choice(np.where(leaves_its_leaf, hops, 1), np.where(leaves_its_leaf, rank, 0))

    has_planes = routes.fabric.port is not None
    if has_planes:  # The lanes are planes (copies of the fabric), of which the NIC has chosen one.
        uplink = choice(uplink_works[commodity, up_lane], spine)
    else:  # The leaf chooses among all its links, spine by spine.
        by_spine = uplink_works.transpose(0, 2, 1).reshape(len(works), -1)
        uplink = choice(by_spine[commodity], spine * routes.fabric.lanes + up_lane)

    # Where a path cannot change its lane, there is one choice downwards.
    down_choice = down_lane % works.shape[4]
    downlink = choice(works[commodity, up_lane, spine, core], down_choice)

    # The choice `core` is the flat index of [link of the spine, lane down from the core switch].
    lanes = routes.fabric.core_lanes
    core_link, core_lane = np.divmod(core, lanes)
    lane_works = core_works[commodity, up_lane, spine].reshape(len(flow), -1, lanes)
    in_core = [choice(lane_works.any(axis=2), core_link)]
    if lanes > 1:
        in_core.append(choice(lane_works[np.arange(len(flow)), core_link], core_lane))
    return [uplink, *in_core, downlink]
