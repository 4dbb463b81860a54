"""Made-up InfiniBand fabrics as `ibnetdiscover` prints them, and OpenSM on the simulator ibsim."""

import contextlib
import os
import re
import shutil
import subprocess
import time
import uuid
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

PATH = f"{os.environ.get('PATH', '')}:/usr/sbin"


@dataclass(eq=False)
class Node:
    """A switch, or an adapter with one port."""

    is_switch: bool
    description: str
    lid: int
    cables: dict[int, tuple["Node", int, str]] = field(default_factory=dict)
    """By port: the peer, its port and the speed."""

    @property
    def guid(self) -> int:
        return 0x0200_0000_0000_0000 + 16 * self.lid

    @property
    def port_guid(self) -> int:
        return self.guid + (not self.is_switch)

    @property
    def label(self) -> str:
        return f'"{"S" if self.is_switch else "H"}-{self.guid:016x}"'

    def port(self, number: int) -> str:
        return f"[{number}]" + ("" if self.is_switch else f"({self.port_guid:x}) ")


class Fabric:
    """Nodes with consecutive LIDs; each cable takes the next free ports."""

    def __init__(self) -> None:
        self.nodes: list[Node] = []

    def switch(self, name: str) -> Node:
        self.nodes.append(Node(True, f"MF0;{name}:MQM9700/U1", len(self.nodes) + 1))
        return self.nodes[-1]

    def adapter(self, description: str, switch: Node, speed: str = "4xNDR") -> Node:
        self.nodes.append(Node(False, description, len(self.nodes) + 1))
        self.cable(self.nodes[-1], switch, speed)
        return self.nodes[-1]

    def cable(self, a: Node, b: Node, speed: str = "4xNDR") -> None:
        a_port = len(a.cables) + 1
        b_port = len(b.cables) + 1 + (a is b)
        a.cables[a_port] = (b, b_port, speed)
        b.cables[b_port] = (a, a_port, speed)

    def blocks(self) -> str:
        """Return the output of `ibnetdiscover`."""
        lines = []
        for node in sorted(self.nodes, key=lambda node: not node.is_switch):
            lines += ["", "vendid=0x2c9", "devid=0x0", f"sysimgguid={node.guid:#x}"]
            heading = f'{node.label}\t\t# "{node.description}"'
            if node.is_switch:
                lines.append(f"switchguid={node.guid:#x}({node.guid:x})")
                ports = max(len(node.cables), 8)
                lines.append(f"Switch\t{ports} {heading} enhanced port 0 lid {node.lid} lmc 0")
            else:
                lines += [f"caguid={node.guid:#x}", f"Ca\t1 {heading}"]
            own = "" if node.is_switch else f"lid {node.lid} lmc 0 "
            lines += [
                f"{node.port(port)}\t{peer.label}{peer.port(peer_port)}\t\t"
                f'# {own}"{peer.description}" lid {peer.lid} {speed}'
                for port, (peer, peer_port, speed) in node.cables.items()
            ]
        return "\n".join(lines) + "\n"

    def ports(self) -> str:
        """Return the output of `ibnetdiscover -p`."""

        def end(node: Node, port: int) -> str:
            return (
                f"{'SW' if node.is_switch else 'CA'} {node.lid:5} {port:2} {node.port_guid:#018x}"
            )

        return "".join(
            f"{end(node, port)} {speed.replace('x', 'x ')} - {end(peer, peer_port)} "
            f"( '{node.description}' - '{peer.description}' )\n"
            for node in self.nodes
            for port, (peer, peer_port, speed) in node.cables.items()
        )


def site() -> Fabric:
    """Return the tutorial's fabric: 32 servers on 4 rails, 16 ports and 6 uplinks per leaf.

    One of the two cables from `leaf6` to `spine3` is missing and the other is slow, `gpu21` has two
    ports crossed, and there are two storage servers.
    """
    fabric = Fabric()
    leaves = [fabric.switch(f"leaf{number}") for number in range(1, 9)]
    spines = [fabric.switch(f"spine{number}") for number in range(1, 4)]
    for server in range(32):
        rails = [0, 1, 3, 2] if server + 1 == 21 else range(4)
        for port, rail in enumerate(rails):
            fabric.adapter(f"gpu{server + 1:02} mlx5_{port}", leaves[server // 16 * 4 + rail])
    fabric.adapter("storage01 mlx5_0", leaves[0])
    fabric.adapter("storage02 mlx5_0", leaves[4])
    for leaf in leaves:
        for spine in spines:
            is_damaged = leaf is leaves[5] and spine is spines[2]
            for speed in ["4xHDR"] if is_damaged else ["4xNDR"] * 2:
                fabric.cable(leaf, spine, speed)
    return fabric


def three_tiers(ports: int, radix: int = 64, rails: int = 8) -> Fabric:
    """Return a non-blocking fat tree with at least two pods; the last server may lack ports."""
    fabric = Fabric()
    half = radix // 2
    pods = max(2, -(-ports // half**2))
    groups = -(-ports // (half * rails))  # A group of leaves has one for each rail.
    leaves = [fabric.switch(f"leaf{number}") for number in range(groups * rails)]
    for port in range(ports):
        server, rail = divmod(port, rails)
        fabric.adapter(f"gpu{server:04} mlx5_{rail}", leaves[server // half * rails + rail])
    parallel = radix // pods  # Cables from a spine to each of its cores.
    cores = [
        [fabric.switch(f"core{plane}-{number}") for number in range(half // parallel)]
        for plane in range(half)
    ]
    leaves_per_pod = -(-len(leaves) // pods)
    for pod in range(pods):
        for plane in range(half):
            spine = fabric.switch(f"spine{pod}-{plane}")
            for leaf in leaves[pod * leaves_per_pod : (pod + 1) * leaves_per_pod]:
                fabric.cable(leaf, spine)
            for core in cores[plane] * parallel:
                fabric.cable(spine, core)
    return fabric


def simulator_library() -> Path | None:
    """Return the library that connects programs to ibsim; `None` if it or a program is missing."""
    if not all(shutil.which(name, path=PATH) for name in ("ibsim", "opensm", "ibtracert")):
        return None
    return next(Path("/usr/lib").glob("*/umad2sim/libumad2sim.so"), None)


@contextlib.contextmanager
def simulated(dump: str, folder: Path, engine: str, *flags: str) -> Iterator[Callable[..., str]]:
    """Route a dump with OpenSM on ibsim; yield a function that runs a program on the simulator.

    `folder` receives `opensm-lfts.dump`. Switches with `spine` in their description are the roots.
    """
    library = simulator_library()
    if library is None:  # Without it, OpenSM would take over the fabric of a real adapter.
        raise RuntimeError("install opensm, ibsim-utils and infiniband-diags")
    # ibsim 0.10 does not know NDR, and routing does not depend on the speed.
    (folder / "net").write_text(dump.replace("xNDR", "xEDR"))
    roots = re.findall(r'(?im)^Switch.*"S-(\w+)".*spine', dump)
    (folder / "roots").write_text("".join(f"0x{root}\n" for root in roots))
    places = {"OSM_CACHE_DIR": str(folder), "OSM_TMP_DIR": str(folder)}
    environment = {"PATH": PATH, "IBSIM_SOCKNAME": f"sim{uuid.uuid4().hex[:8]}", **places}

    def run(*command: str) -> str:
        return subprocess.run(
            command,
            cwd=folder,
            env=environment | {"LD_PRELOAD": str(library)},
            capture_output=True,
            text=True,
            timeout=120,
            check=True,
        ).stdout

    with (folder / "ibsim.log").open("w") as log:
        simulator = subprocess.Popen(
            ["ibsim", "-s", "-n", "net"], cwd=folder, env=environment, stdout=log, stderr=log
        )
    try:
        while f"{environment['IBSIM_SOCKNAME']}:ctl" not in Path("/proc/net/unix").read_text():
            if simulator.poll() is not None:
                raise RuntimeError((folder / "ibsim.log").read_text())
            time.sleep(0.05)
        logging = ("-f", "opensm.log", "--dump_files_dir", ".", "-D", "0x43")
        run("opensm", "-o", "-R", engine, "-a", "roots", *logging, *flags)
        if f"{engine} tables configured" not in (folder / "opensm.log").read_text():
            raise RuntimeError(f"OpenSM fell back from {engine} to another routing engine")
        yield run
    finally:
        simulator.kill()
        simulator.wait()
