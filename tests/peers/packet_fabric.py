"""A Clos fabric of Linux network namespaces that carries TCP over rate-limited links.

The namespaces have no link to the machine's own network, and are deleted at the end. Every node
has one IPv4 address. Routes are static ECMP groups, or come from FRR over unnumbered eBGP.
"""

import contextlib
import ctypes
import itertools
import json
import os
import random
import re
import shutil
import socket
import struct
import subprocess
import tempfile
import time
import uuid
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

import pytest

from planner.models.topologies.fabrics.cabling import compile_cabling
from planner.models.topologies.fabrics.leaf_spine import LeafSpine

TARGET_PORT = 4791
SOURCE_PORTS = range(49_152, 65_536)
TIMEOUT = 60
"""Seconds that any one command, transfer or change of routes may take."""

_MTU, _ETHERNET_HEADER, _TCP_IP_HEADERS = 4200, 14, 52
_WINDOW, _BUFFER, _TRACE_BYTES = 32_768, 2**25, 100_000
_SO_SNDBUFFORCE, _SO_RCVBUFFORCE, _SO_TIMESTAMPNS = 32, 33, 35
_KERNEL_SETTINGS = {
    "ipv4/ip_forward": 1,
    # Policy 3 hashes the five-tuple; policy 1 would reuse the sending socket's random hash.
    "ipv4/fib_multipath_hash_policy": 3,
    "ipv4/fib_multipath_hash_fields": 0x37,
    "ipv4/conf/all/rp_filter": 0,
    "ipv4/conf/default/rp_filter": 0,
    "ipv4/tcp_no_metrics_save": 1,
    "ipv6/conf/all/forwarding": 1,
    "ipv6/conf/default/accept_dad": 0,
}
_BGP = """\
router bgp {number}
 bgp router-id {address}
 no bgp ebgp-requires-policy
 no bgp network import-check
 bgp bestpath as-path multipath-relax
 neighbor FABRIC peer-group
 neighbor FABRIC remote-as external
 neighbor FABRIC timers connect 1
{neighbours}
 address-family ipv4 unicast
  redistribute kernel
{networks}
"""


class Link(NamedTuple):
    """One direction of a cable; `lane` counts parallel cables."""

    tail: str
    head: str
    lane: int = 0


class Transfer(NamedTuple):
    """One TCP connection between two hosts."""

    source: str
    target: str
    size: int
    port: int | None = None
    """The source port; random if not given."""


class Run(NamedTuple):
    seconds: float
    """From the start of all transfers to the arrival of the last byte."""
    link_bytes: dict[Link, float]
    """Payload on each link between switches, by its interface's counter. Acknowledgements of the
    opposite direction add up to 2 % of that direction's payload."""


class PacketFabric:
    """The hosts, switches and working links of a topology without planes."""

    def __init__(self, topology: LeafSpine, cleanup: contextlib.ExitStack) -> None:
        cabling, hosts = compile_cabling(topology), list(topology.host_names())
        self.switches, self.leaves = list(cabling.switches), list(topology.leaf_names())
        spines = getattr(topology, "pods", 1) * len(topology.spine_names())
        self.spines = self.switches[len(self.leaves) :][:spines]
        self._tier = dict.fromkeys(self.switches, 2)
        self._tier |= dict.fromkeys(self.leaves, 0) | dict.fromkeys(self.spines, 1)
        self.leaf_of = {
            host: self.leaves[leaf] for host, leaf in zip(hosts, cabling.host_switch, strict=True)
        }
        self.addresses = {host: f"198.18.0.{n}" for n, host in enumerate(hosts, 1)}
        self.prefixes = dict(self.addresses)
        """The route to each host, as `ip route` prints it."""
        self.as_numbers = {switch: 65_000 + n for n, switch in enumerate(self.switches, 1)}
        self.interfaces: dict[Link, str] = {}
        """The interface of `link.tail`, for the links that are up."""
        self._address = self.addresses | {
            switch: f"198.19.0.{n}" for n, switch in enumerate(self.switches, 1)
        }
        self._cleanup, self._prefix = cleanup, f"topoplan-{uuid.uuid4().hex[:8]}-"
        self._frr_folders: dict[str, Path] = {}
        self._zeros, zeros_file = tempfile.mkstemp()  # Some builds of Python lack `memfd_create`.
        cleanup.callback(os.close, self._zeros)
        Path(zeros_file).unlink()
        os.write(self._zeros, bytes(_BUFFER))

        for node in self._address:
            self._add_node(node)
        for host, leaf in self.leaf_of.items():
            up, down = Link(host, leaf), Link(leaf, host)
            self._add_cable(up, topology.nic_rate, topology.nic_rate)
            self.ip(host, f"route add 198.18.0.0/16 {self._via(up)}")
            self.ip(leaf, f"route add {self.addresses[host]} dev {self.interfaces[down]}")
        ends = zip(cabling.tail, cabling.head, cabling.lane.tolist(), cabling.rate, strict=True)
        rate = {Link(self.switches[a], self.switches[b], lane): x for a, b, lane, x in ends}
        for link in filter(self._leads_up, rate):
            self._add_cable(link, rate[link], rate[Link(link.head, link.tail, link.lane)])

    def ip(self, node: str, *lines: str, program: str = "ip") -> str:
        """Run commands of `ip` or `tc` on a node."""
        return _run(program, "-n", self._namespace(node), "-batch", "-", text="\n".join(lines))

    def vtysh(self, switch: str, *arguments: str | Path) -> str:
        """Run FRR's shell on a switch."""
        folder = self._frr_folders[switch]
        shell = ["vtysh", "--vty_socket", folder, "--config_dir", folder]
        printed = _run("ip", "netns", "exec", self._namespace(switch), *shell, *arguments)
        # Other lines with a `%` are errors.
        return printed.replace("% Configuration applied with notes", "")

    def switch_links(self) -> list[Link]:
        """Return the working links between switches."""
        return [link for link in self.interfaces if not {link.tail, link.head} & set(self.leaf_of)]

    def shortest_next_hops(self, switch: str, target: str) -> set[Link]:
        """Return the ECMP group towards a host of another leaf, on paths that go up, then down."""
        links = self.switch_links()
        groups = {self.leaf_of[target]: set()}
        for leads_up in (False, False, True, True):  # Backwards along the path.
            reached = set(groups)
            for link in links:
                is_new = link.head in reached and link.tail not in reached
                if is_new and self._leads_up(link) == leads_up:
                    groups.setdefault(link.tail, set()).add(link)
        return groups.get(switch, set())

    def ecmp_groups(self) -> dict[tuple[str, str], set[Link]]:
        """Return that group for each switch and target that has one."""
        return {
            (switch, target): group
            for switch, (target, leaf) in itertools.product(self.switches, self.leaf_of.items())
            if switch != leaf and (group := self.shortest_next_hops(switch, target))
        }

    def add_static_routes(self) -> None:
        for (switch, target), group in self.ecmp_groups().items():
            hops = " ".join(f"nexthop {self._via(link)}" for link in sorted(group))
            self.ip(switch, f"route add {self.addresses[target]} {hops}")

    def start_frr(self) -> None:
        """Start FRR's daemons on every switch, and wait until BGP has built the ECMP groups."""
        for switch in self.switches:
            folder = Path(self._cleanup.enter_context(tempfile.TemporaryDirectory(prefix="frr-")))
            shutil.chown(folder, "frr", "frr")
            (folder / "vtysh.conf").touch()
            self._frr_folders[switch] = folder
            if _daemon_path("mgmtd"):  # FRR 8 has none.
                self._start_daemon(switch, "mgmtd")
            self._start_daemon(switch, "zebra", "-f", os.devnull)
            self._start_daemon(switch, "bgpd", "-f", os.devnull)

            # FRR 10.7 stops redistributing a leaf's kernel routes when one of its uplinks fails.
            hosts = [host for host, leaf in self.leaf_of.items() if leaf == switch]
            networks = [f"  network {self.addresses[host]}/32" for host in hosts]
            neighbours = [
                f" neighbor {self.interfaces[link]} interface peer-group FABRIC"
                for link in self.switch_links()
                if link.tail == switch
            ]
            settings = _BGP.format(
                number=self.as_numbers[switch],
                address=self._address[switch],
                neighbours="\n".join(neighbours),
                networks="\n".join(networks),
            )
            (folder / "base.conf").write_text(settings)
            self.vtysh(switch, "-f", folder / "base.conf")
        self.wait_for_routes(self.ecmp_groups())

    def wait_for_routes(self, expected: dict[tuple[str, str], set[Link]]) -> None:
        """Wait until the kernels have these next hops for each switch and target."""

        def differences() -> dict:
            installed = {switch: self._next_hops(switch) for switch in self.switches}
            return {
                (switch, target): found
                for (switch, target), links in expected.items()
                if (found := installed[switch].get(self.prefixes[target])) != links
            }

        wait_until_none(differences, "unexpected next hops")

    def log_routes(self, switch: str, path: Path) -> None:
        """Write every further change of a switch's kernel routes to a file."""
        command = ["ip", "-n", self._namespace(switch), "monitor", "route"]
        with path.open("w") as log:
            self._cleanup.callback(_stop, subprocess.Popen(command, stdout=log))

    def fail(self, link: Link) -> None:
        """Take a cable down. Only FRR finds other routes."""
        for end in (link, Link(link.head, link.tail, link.lane)):
            self.ip(end.tail, f"link set {self.interfaces.pop(end)} down")

    def vary_spine_hashes(self) -> None:
        """Leave the protocol out of the spines' hash, so that it is independent of the leaves'."""
        for spine in self.spines:
            with self._inside(spine):
                Path("/proc/sys/net/ipv4/fib_multipath_hash_fields").write_text(str(0x33))

    def look_up(self, source: str, target: str, ports: Sequence[int]) -> list[tuple[Link, Link]]:
        """Return the uplink and downlink that `ip route get` gives for each source port."""

        def next_links(arrival: Link, ports: Sequence[int]) -> list[Link]:
            switch = arrival.head
            entry = self.interfaces[Link(switch, arrival.tail, arrival.lane)]
            query = f"route get {self.addresses[target]} from {self.addresses[source]} iif {entry}"
            lines = [f"{query} ipproto tcp sport {port} dport {TARGET_PORT}" for port in ports]
            links = self._links_by_interface(switch)
            return [links[name] for name in re.findall(r" dev (\S+)", self.ip(switch, *lines))]

        up = dict(zip(ports, next_links(Link(source, self.leaf_of[source]), ports), strict=True))
        down = {}
        for link in set(up.values()):
            own = [port for port in ports if up[port] == link]
            down.update(zip(own, next_links(link, own), strict=True))
        return [(up[port], down[port]) for port in ports]

    def trace(self, source: str, target: str, port: int | None = None) -> tuple[Link, ...]:
        """Send a short transfer alone, and return the links between switches that carried it."""
        carried = self.send([Transfer(source, target, _TRACE_BYTES, port)], rest=0).link_bytes
        links = [link for link, size in carried.items() if size > _TRACE_BYTES / 2]
        return tuple(sorted(links, key=self._position_in_path))

    def send(self, transfers: Sequence[Transfer], rest: float = 0.1) -> Run:
        """Start the transfers together, after `rest` seconds in which the token buckets fill."""
        with contextlib.ExitStack() as sockets:
            listeners = {}
            for target in {transfer.target for transfer in transfers}:
                listeners[target] = self._socket(target, TARGET_PORT, sockets)
                listeners[target].listen()
            senders, receivers = [], []
            random_ports = random.sample(SOURCE_PORTS, len(transfers))
            for transfer, port in zip(transfers, random_ports, strict=True):
                senders.append(self._socket(transfer.source, transfer.port or port, sockets))
                senders[-1].connect((self.addresses[transfer.target], TARGET_PORT))
                receivers.append(sockets.enter_context(listeners[transfer.target].accept()[0]))
            before = self._payload_counters()
            time.sleep(rest)
            start = time.time()
            # Small pieces first, so that no transfer waits while the others are being queued.
            for first, last in itertools.pairwise((0, 2**16, 2**19, _BUFFER)):
                for transfer, sender in zip(transfers, senders, strict=True):
                    if (count := min(last, transfer.size) - first) > 0:
                        assert os.sendfile(sender.fileno(), self._zeros, 0, count) == count
            end = max(map(_arrival_time, receivers, (transfer.size for transfer in transfers)))
            after = self._payload_counters()
        return Run(end - start, {link: after[link] - before[link] for link in after})

    def _leads_up(self, link: Link) -> bool:
        return self._tier[link.tail] < self._tier[link.head]

    def _position_in_path(self, link: Link) -> int:
        return self._tier[link.tail] if self._leads_up(link) else 4 - self._tier[link.tail]

    def _namespace(self, node: str) -> str:
        return self._prefix + node.replace("/", "-")

    def _add_node(self, node: str) -> None:
        _run("ip", "netns", "add", self._namespace(node))
        self._cleanup.callback(_run, "ip", "netns", "delete", self._namespace(node))
        with self._inside(node):
            for name, value in _KERNEL_SETTINGS.items():
                Path("/proc/sys/net", name).write_text(str(value))
        self.ip(node, "link set lo up", f"address add {self._address[node]}/32 dev lo")

    def _add_cable(self, link: Link, rate: float, return_rate: float) -> None:
        """Add a lossless cable with these payload rates. Acknowledgements bypass its queues."""
        back = Link(link.head, link.tail, link.lane)
        for end in (link, back):
            self.interfaces[end] = f"swp{len(self._links_by_interface(end.tail)) + 1}"
        peer = f"peer name {self.interfaces[back]} netns {self._namespace(link.head)}"
        self.ip(link.tail, f"link add {self.interfaces[link]} type veth {peer}")
        for end, payload_rate in ((link, rate), (back, return_rate)):
            name = self.interfaces[end]
            bits = round(8 * payload_rate * (_MTU + _ETHERNET_HEADER) / (_MTU - _TCP_IP_HEADERS))
            self.ip(end.tail, f"link set {name} mtu {_MTU} gso_max_segs 1 txqueuelen 10000 up")
            self.ip(
                end.tail,
                f"qdisc add dev {name} root handle 1: htb default 1",
                f"class add dev {name} classid 1:1 htb rate {bits} burst 20k cburst 20k"
                f" quantum {_MTU}",
                f"filter add dev {name} protocol ip u32 match u16 0 0xff80 at 2 flowid 1:0",
                program="tc",
            )

    def _start_daemon(self, switch: str, name: str, *options: str) -> None:
        folder = self._frr_folders[switch]
        # `-P 0`: no shell on a TCP port.
        command = [_daemon_path(name), *options, "-P", "0", "--vty_socket", folder]
        command += ["-z", folder / "zserv.api", "-i", folder / f"{name}.pid"]

        # mgmtd's sockets and history have fixed paths. `ip netns exec` keeps these mounts private.
        script = 'mount -n --bind "$0" /run && mount -n --bind "$0" /var/lib && exec "$@"'
        daemon = subprocess.Popen(
            ["ip", "netns", "exec", self._namespace(switch), "sh", "-c", script, folder, *command],
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        self._cleanup.callback(_stop, daemon)
        wait_until_none(lambda: not (folder / f"{name}.vty").exists(), f"{name} did not start")

    def _via(self, link: Link) -> str:
        return f"via {self._address[link.head]} dev {self.interfaces[link]} onlink"

    def _links_by_interface(self, node: str) -> dict[str, Link]:
        return {name: link for link, name in self.interfaces.items() if link.tail == node}

    def _next_hops(self, switch: str) -> dict[str, set[Link | None]]:
        links = self._links_by_interface(switch)
        show = ["ip", "-n", self._namespace(switch), "-json", "route", "show", "table", "all"]
        routes = json.loads(_run(*show))
        return {
            route["dst"]: {links.get(hop.get("dev")) for hop in route.get("nexthops", [route])}
            for route in routes
        }

    def _payload_counters(self) -> dict[Link, float]:
        sent = {}
        for switch in self.switches:
            with self._inside(switch):
                lines = Path("/proc/thread-self/net/dev").read_text().splitlines()[2:]
            for name, *counters in (line.replace(":", " ").split() for line in lines):
                sent[switch, name] = int(counters[8])
        payload = (_MTU - _TCP_IP_HEADERS) / (_MTU + _ETHERNET_HEADER)
        return {
            link: sent[link.tail, self.interfaces[link]] * payload for link in self.switch_links()
        }

    def _socket(self, host: str, port: int, sockets: contextlib.ExitStack) -> socket.socket:
        """Return a socket whose kernel buffers hold a whole transfer."""
        with self._inside(host):
            end = sockets.enter_context(socket.socket())
        end.setsockopt(socket.SOL_SOCKET, _SO_SNDBUFFORCE, _BUFFER)
        end.setsockopt(socket.SOL_SOCKET, _SO_RCVBUFFORCE, _BUFFER)
        end.setsockopt(socket.SOL_SOCKET, _SO_TIMESTAMPNS, 1)
        end.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        end.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_CONGESTION, b"reno")
        end.setsockopt(socket.IPPROTO_TCP, socket.TCP_WINDOW_CLAMP, _WINDOW)
        end.settimeout(TIMEOUT)
        end.bind((self.addresses[host], port))
        return end

    @contextlib.contextmanager
    def _inside(self, node: str) -> Iterator[None]:
        """Move this thread into the network namespace of a node."""
        with (
            Path("/proc/thread-self/ns/net").open() as home,
            Path("/run/netns", self._namespace(node)).open() as namespace,
        ):
            _enter(namespace.fileno())
            try:
                yield
            finally:
                _enter(home.fileno())


@contextlib.contextmanager
def packet_fabric(topology: LeafSpine, *, frr: bool = False) -> Iterator[PacketFabric]:
    """Yield a fabric that routes by ECMP. Skips the test where it cannot be built."""
    if os.geteuid() != 0 or not (shutil.which("ip") and shutil.which("tc")):
        pytest.skip("needs root and iproute2")
    if frr and not (shutil.which("vtysh") and _daemon_path("bgpd")):
        pytest.skip("needs frr")
    with contextlib.ExitStack() as cleanup:
        fabric = PacketFabric(topology, cleanup)
        if frr:
            fabric.start_frr()
        else:
            fabric.add_static_routes()
        yield fabric


def _daemon_path(name: str) -> str | None:
    """Find one of FRR's daemons; a version on the `PATH` precedes the system's."""
    return shutil.which(name) or shutil.which(name, path="/usr/lib/frr")


def _run(*command: str | Path, text: str = "") -> str:
    done = subprocess.run(
        command, input=text, capture_output=True, text=True, timeout=TIMEOUT, check=False
    )
    assert done.returncode == 0, f"{command}: {done.stdout}{done.stderr}"
    return done.stdout


def _stop(daemon: subprocess.Popen) -> None:
    # Only a daemon that ends in order removes its files in /var/tmp.
    daemon.terminate()
    with contextlib.suppress(subprocess.TimeoutExpired):
        daemon.wait(10)
    daemon.kill()
    daemon.wait()


def wait_until_none(obstacles: Callable[[], object], message: str) -> None:
    deadline = time.monotonic() + TIMEOUT
    while found := obstacles():
        assert time.monotonic() < deadline, f"{message}: {found}"
        time.sleep(0.2)


def _enter(namespace: int) -> None:
    if ctypes.CDLL(None, use_errno=True).setns(namespace, 0):
        raise OSError(ctypes.get_errno(), "cannot enter a network namespace")


def _arrival_time(receiver: socket.socket, size: int) -> float:
    """Return the kernel's time stamp of the last byte, which a busy machine does not delay."""
    receiver.settimeout(TIMEOUT)
    while size:
        data, stamps, *_ = receiver.recvmsg(min(size, 2**20), 64)
        assert data, "the connection closed early"
        size -= len(data)
    seconds, nanoseconds = struct.unpack("qq", stamps[0][2])
    return seconds + nanoseconds / 1e9
