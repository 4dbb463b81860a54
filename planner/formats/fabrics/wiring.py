"""A network as a list of cables between numbered devices, before it becomes a topology.

A *host* is an end point of traffic. In a real fabric it is one port, and a *server* has several.
"""

from collections import Counter
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass, field
from fractions import Fraction


@dataclass(frozen=True, slots=True)
class Cable:
    """A full-duplex link: `rate` in bit/s per direction, `latency` in seconds."""

    a: int
    b: int
    rate: Fraction
    latency: Fraction


@dataclass(frozen=True, slots=True)
class Wiring:
    """Hosts and switches by number, and every cable between them; parallel cables repeat."""

    hosts: tuple[int, ...]
    switches: tuple[int, ...]
    cables: tuple[Cable, ...]
    names: Sequence[str] = ()
    """The name of each device, by its number; empty where the file has only numbers."""
    servers: Mapping[str, tuple[int, ...]] = field(default_factory=dict)
    """With `names`: the hosts that are the ports of each server, in rail order."""

    def server_field(self) -> dict[str, dict[str, list[str]]]:
        """Return the field `servers` of a topology, which leaves out those with one port."""
        listed = {
            server: [self.names[port] for port in ports]
            for server, ports in self.servers.items()
            if len(ports) > 1
        }
        return {"servers": listed} if listed else {}


@dataclass(frozen=True, slots=True)
class Shape:
    """A topology an instance can hold, and how its names relate to the device numbers.

    `topology` are the values of the field of that name; `hosts` the names of the hosts, in the
    order of their numbers; `notes` what a reader of the file should know.
    """

    topology: Mapping[str, object]
    hosts: tuple[str, ...]
    notes: tuple[str, ...] = ()

    @property
    def runs_collectives(self) -> bool:
        """Whether the topology has hosts; the nodes of a graph that declares none all forward."""
        return self.topology["kind"] != "graph" or "hosts" in self.topology


def most_common[Value: Hashable](values: Sequence[Value], preferred: Value | None = None) -> Value:
    """Return the value that occurs most often, or `preferred` if there are no values.

    A tie goes to `preferred` if it is among the most frequent, and otherwise to the earliest value.
    """
    counts = Counter(values)
    if preferred is not None and counts[preferred] == max(counts.values(), default=0):
        return preferred
    value, _ = counts.most_common(1)[0]
    return value


def ranges(numbers: list[int]) -> str:
    """Return integers in few words: `0-15, 32`."""
    runs: list[list[int]] = []  # Of consecutive numbers.
    previous = None
    for number in sorted(numbers):
        if previous != number - 1:
            runs.append([])
        runs[-1].append(number)
        previous = number
    return ", ".join(f"{run[0]}-{run[-1]}" if len(run) > 1 else str(run[0]) for run in runs)
