"""The lines of a fabric dump as links between ports, and the check that both ends agree.

A *dump* is the output of a tool such as `ibnetdiscover`, which lists the ports of each device with
their peers. Each cable thus appears twice, once from either end. `merge_ends` pairs these lines.
"""

import re
from collections.abc import Iterator, Sequence
from fractions import Fraction
from typing import Literal, NamedTuple

from planner.formats.source import Source
from planner.loading.words import quote

Kind = Literal["switch", "adapter", "router"]

LANE_RATES = {
    "SDR": Fraction(2),
    "DDR": Fraction(4),
    "QDR": Fraction(8),
    "FDR10": Fraction(10),
    "FDR": Fraction("14.0625") * 64 / 66,  # The signalling rate, with 64b/66b coding.
    "EDR": Fraction(25),
    "HDR": Fraction(50),
    "NDR": Fraction(100),
    "XDR": Fraction(200),
}
"""Gbit/s of data on one InfiniBand lane, after line coding."""
RATES = {
    f"{width}x{speed}": width * lane * 10**9
    for speed, lane in LANE_RATES.items()
    for width in (1, 2, 4, 8, 12)
}
"""Bit/s of a link such as `4xNDR`."""
AGAIN = "Dump it again, and copy the whole file without editing it."
"""The suggested fix for a damaged dump."""
LONGEST_LINE = 1000
"""Characters of a line that are read."""

_NOISE = re.compile(
    r"#|\$ "  # A comment, or a bare prompt as in `$ ibnetdiscover`.
    # A message of a tool, such as `-W- ...`, `main.c:12; ...` or `ibwarn: [7] mad_rpc: ...`.
    r"|\*\*\*|-[EWI]-|DR path|WARN|SubnGet|\S*\.c:\d+;|\S*(: )?ib(warn|error|panic)"
    r"|(\(\S+\) )?\[?[\w.-]+@[\w.-]+[: ].*[$#%]"  # A prompt such as `(env) [user@host ~]$`.
    r"|[\w.-]+(:[~/]\S* ?)?[$#]( |$)"  # A prompt such as `host:~ #`.
)
"""The beginning of a line that was copied from the terminal along with the dump."""


class End(NamedTuple):
    """One port of a device."""

    kind: Kind
    device: str
    """A name, or a GUID in 16 hexadecimal digits. For an adapter, it is the GUID of the port."""
    port: str
    description: str
    lid: int = 0
    """The local identifier, a port's InfiniBand address; 0 if there is none."""

    def __str__(self) -> str:
        return f"port {self.port} of {quote(self.description or self.device)}"


class Link(NamedTuple):
    """A cable, as one line of the file describes it."""

    near: End
    far: End
    speed: str
    """`4xNDR`, or a rate with its unit."""
    line: int

    def reversed(self) -> "Link":
        """Return the same cable as seen from its far end."""
        return self._replace(near=self.far, far=self.near)


def guid(digits: str) -> str:
    """Return a hexadecimal GUID in one spelling."""
    return digits.lower().zfill(16)


def is_noise(line: str) -> bool:
    """Return whether a line without leading blanks is no part of the dump."""
    return not line or _NOISE.match(line) is not None


def dump_lines(file: Source, first: str) -> Iterator[tuple[int, str]]:
    """Yield the number and text of each line of the dump, without the noise from the terminal.

    The dump begins at the first line whose start matches the regular expression `first`.
    """
    start = re.compile(first)
    has_started = False
    for number, raw in enumerate(file.text.split("\n"), start=1):
        line = raw.strip()[:LONGEST_LINE]
        has_started = has_started or start.match(line) is not None
        if has_started and not is_noise(line):
            yield number, line


def last_line(file: Source) -> int:
    """Return the number of the last line that is not blank."""
    return file.text.rstrip().count("\n") + 1


def merge_ends(file: Source, links: Sequence[Link]) -> tuple[list[Link], list[Link]]:
    """Return each cable once, and those of them that are listed from one end only.

    Raises `InputError` (`import-reference`) at the first line that contradicts an earlier one.
    """
    first_listing: dict[tuple[str, str], Link] = {}  # By (device, port) of either end.
    cables: dict[End, Link] = {}  # By the near end of their first listing.
    listed_from_both_ends = set()
    for link in links:
        near = _port_key(link.near)
        far = _port_key(link.far)
        earlier = first_listing.get(near) or first_listing.get(far)
        if earlier is None:
            first_listing[near] = first_listing[far] = link
            cables[link.near] = link
            continue

        # The cable was listed before: from its other end, or again from the same one.
        _check_agreement(file, link, earlier)
        cables[earlier.near] = _corrected(cables[earlier.near], first=earlier, repeat=link)
        if near == _port_key(earlier.far):
            listed_from_both_ends.add(earlier.near)

    if not cables:
        fix = "Check that the file is the complete output of the program."
        file.stop("import-syntax", "the file lists no cables", fix, line=last_line(file))

    one_ended = [link for end, link in cables.items() if end not in listed_from_both_ends]
    return list(cables.values()), one_ended


def _corrected(cable: Link, *, first: Link, repeat: Link) -> Link:
    """Return a cable with what a repeated listing says more exactly than the first."""
    if repeat.speed.endswith("FDR10"):  # The other end may show this speed as QDR.
        cable = cable._replace(speed=repeat.speed)

    # The tool's option `--node-name-map` renames an adapter only where it is a line's far end.
    is_from_other_end = _port_key(repeat.near) == _port_key(first.far)
    if is_from_other_end and repeat.far.description != first.near.description:
        renamed = first.near._replace(description=repeat.far.description)
        cable = cable._replace(near=renamed)
    return cable


def _port_key(end: End) -> tuple[str, str]:
    return end.device, end.port


def _check_agreement(file: Source, link: Link, earlier: Link) -> None:
    """Raise `InputError` unless two lines that share a port describe the same cable."""
    fix = "Correct one of the lines, or dump the fabric again."
    earlier_ports = (_port_key(earlier.near), _port_key(earlier.far))
    if _port_key(link.near) not in earlier_ports or _port_key(link.far) not in earlier_ports:
        message = (
            f"{link.near} is cabled to {link.far}, but line {earlier.line} cables "
            f"{earlier.near} to {earlier.far}"
        )
        file.stop("import-reference", message, fix, line=link.line)

    # FDR10 is a vendor's extension: a port that cannot be asked about it shows QDR.
    if link.speed.replace("FDR10", "QDR") != earlier.speed.replace("FDR10", "QDR"):
        message = f"the link is {link.speed} here, and {earlier.speed} in line {earlier.line}"
        file.stop("import-reference", message, fix, line=link.line)


def check_speed(file: Source, link: Link) -> Link:
    """Return an InfiniBand link; raises `InputError` (`import-syntax`) for an unknown speed."""
    if link.speed not in RATES:
        fix = f"Known speeds: {', '.join(LANE_RATES)}. Old tools print `???` for newer ones."
        message = f"{quote(link.speed)} is not a link width and speed"
        file.stop("import-syntax", message, fix, line=link.line)
    return link


def refuse_one_ended(file: Source, links: Sequence[Link]) -> None:
    """Raise `InputError` (`import-reference`) if there are links whose other end is not listed."""
    if links:
        message = (
            f"the dump is incomplete: it ends at line {last_line(file)} without listing "
            f"{links[0].far}, which this line refers to"
        )
        file.stop("import-reference", message, AGAIN, line=links[0].line)
