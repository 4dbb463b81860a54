"""A first workload for an imported fabric, so that it can be solved before anything is edited."""

from collections.abc import Sequence
from fractions import Fraction

from planner.formats.fabrics.units import size_text
from planner.formats.fabrics.wiring import Shape
from planner.formats.options import Options
from planner.models.base.errors import refuse
from planner.models.base.quantities import SIZE

OPTIONS = {
    "workload": (
        "collective over all hosts: auto, halving_doubling, ring, direct or all_to_all "
        "(default: auto, which is halving_doubling if the host count is a power of two, "
        "else ring)"
    ),
    "size": "buffer size per rank, for example 64 MB (default: 16 MB)",
}
"""The options an importer with a default workload offers."""
CHOICES = ("auto", "halving_doubling", "ring", "direct", "all_to_all")
LISTED = 128
"""Hosts for which every pair is still listed as a flow, on graphs."""


def default_workload(
    shape: Shape, options: Options, ranks: Sequence[str] = (), *, prefers_ring: bool = False
) -> tuple[dict[str, object], str]:
    """Return the field `workload` and the comment that tells where it comes from.

    `ranks` are the hosts that take part, in order; all hosts if it is empty. With `prefers_ring`,
    `auto` is NCCL's ring for any number of hosts.
    """
    asked = options.choice("workload", CHOICES, "auto")
    size = Fraction(options.quantity("size", SIZE, "16 MB"))
    if shape.runs_collectives:
        algorithm = "ring" if asked == "auto" and prefers_ring else asked
        workload, what = _collective(len(ranks or shape.hosts), ranks, algorithm, size)
    else:
        workload, what = _on_graph(shape, asked, size)
    if asked == "auto":
        what += ". The file has no traffic, so this is a default: replace it with your own workload"
    return workload, what + "."


def _collective(
    hosts: int, ranks: Sequence[str], asked: str, size: Fraction
) -> tuple[dict[str, object], str]:
    if asked == "auto":
        asked = "ring" if hosts & (hosts - 1) else "halving_doubling"
    operation = "all_to_all" if asked == "all_to_all" else "all_reduce"
    algorithm = "direct" if asked == "all_to_all" else asked
    title = operation.replace("_", "-").capitalize()
    collective = {"operation": operation, "algorithm": algorithm, "size": size_text(size)}
    what = f"{title} ({algorithm}) of {size_text(size)} over {'' if ranks else 'all '}{hosts} hosts"
    return {"collective": collective | ({"ranks": list(ranks)} if ranks else {})}, what


def _on_graph(shape: Shape, asked: str, size: Fraction) -> tuple[dict[str, object], str]:
    hosts = shape.hosts
    if asked in ("auto", "ring"):
        pairs = [(hosts[i], hosts[(i + 1) % len(hosts)]) for i in range(len(hosts))]
        what = "One step of a ring all-reduce"
    elif asked == "all_to_all" and len(hosts) <= LISTED:
        pairs = [(a, b) for a in hosts for b in hosts if a != b]
        what = "An all-to-all exchange"
    else:
        message = f"the workload `{asked}` cannot be generated for a graph with {len(hosts)} hosts"
        fix = f"Ask for `ring`, or for `all_to_all` up to {LISTED} hosts, and edit the file."
        raise refuse("option-value", message, fix, path="workload")
    share = size_text(size / len(hosts))
    flows = [{"from": a, "to": b, "size": share} for a, b in pairs if a != b]
    return {"flows": flows}, f"{what} with {size_text(size)} per rank over {len(hosts)} hosts"
