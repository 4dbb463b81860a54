"""Import nccl-tests output as efficiency curves, for a new cluster or one level of an instance.

`planner import nccl-tests all_gather_perf.log -o measured.yaml --option instance=cluster.yaml
--option level=node` adds a curve to a level. The size is that of the full buffer, the efficiency is
`busbw` divided by the peak bandwidth of one member of that level (between nodes, all NICs of a
node), and the group size is the number of ranks. Groups of a split run share that peak.

A log may hold several tables; they are separated by collective, ranks, run and launcher prefix.
Columns are found by name. Repeated measurements of the same collective, ranks and size are
averaged. Other collectives and truncated rows are skipped, and listed in a comment and on stderr.
Out-of-place results are used if present, unless `place=in_place`.

On two nodes, measure `all_gather_perf` or set `NCCL_ALGO=Ring`. NCCL otherwise all-reduces by a
tree, whose `busbw` overstates the network's rate (nccl-tests, issues 22 and 196).
"""

# For example, an all-reduce on four ranks, which has an efficiency of 0.6 at a peak of 100 GB/s:
#
#     #    size   count  type redop root   time algbw busbw #wrong
#       4000000 1000000 float   sum   -1  100.0 40.00 60.00      0
#
# A `Measured` is one collective on one number of ranks; its `rates` map a size in bytes to the bus
# bandwidth in B/s. A *level* is one tier of the machine's network, such as the GPUs of a node.

import copy
import logging
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any, cast

from planner.formats.format import Format
from planner.formats.hierarchical_sharding.collective_tests.measure import (
    Measured,
    locations_text,
    measure,
)
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.models.base.errors import InputError
from planner.models.base.quantities import RATE

if TYPE_CHECKING:
    from planner.models.hierarchical_sharding.hierarchy.machine import MachineArrays
    from planner.models.hierarchical_sharding.instance import HierarchicalSharding

FORMAT = Format(
    name="nccl-tests",
    summary=(
        "nccl-tests output (all-gather, reduce-scatter, all-reduce), as bandwidth "
        "efficiency curves."
    ),
    problems=("hierarchical_sharding",),
    suffixes=(".txt", ".log", ".out"),
    read="planner.formats.hierarchical_sharding.nccl_tests:read",
    signature="planner.formats.hierarchical_sharding.nccl_tests:signature",
    required=("rate",),
    options={
        "rate": (
            "peak bus bandwidth, such as `450 GB/s`: that of a GPU within a node, or of all NICs "
            "of a node between nodes; required unless `instance` provides it"
        ),
        "instance": "instance file to add the curves to (default: a new instance with one level)",
        "level": "name of the measured level (default: the only level; `device` in a new instance)",
        "more": "additional files or folders, separated by commas",
        "ranks": "number of ranks, if the output does not list them",
        "place": "`out_of_place` (default) or `in_place`",
        "name": "name of the instance (default: the file name)",
        "parameters": "parameter count of the model in a new instance (default: 7e9)",
    },
)

log = logging.getLogger(__name__)


def signature(sample: Sample) -> Match:
    """Match the tables of nccl-tests, unless the text mentions RCCL."""
    return Match.of(tool_of(sample) == FORMAT.name)


def tool_of(sample: Sample) -> str | None:
    """Return `nccl-tests` or `rccl-tests` for their output, or for a folder of it."""
    from planner.formats.hierarchical_sharding.collective_tests.rows import HEADER, ROW

    # A folder is judged by the logs inside it. The output is a JSON report, or has a header
    # (`size count type`) or a row (`4000000 1000000 float`) like those in the example above.
    output = sample.inside(*(f"*{suffix}" for suffix in FORMAT.suffixes))
    is_report = output.has_keys("alg_bw", "bus_bw")
    if not (is_report or output.has(HEADER) or output.has(rf"(?<![\w.]){ROW}")):
        return None
    return "rccl-tests" if output.has(r"(?i)rccl|AMD Instinct") else "nccl-tests"


def read(source: Path, options: Options) -> InstanceData:
    """Return an instance whose level has the efficiency that was measured.

    Efficiency is bus bandwidth over its peak, at the size of the full buffer,
    for groups of as many members as ranks were measured. Raises `InputError` with every error.
    """
    measured, sentences = measure(open_sources(source, options), options)
    for sentence in sentences:
        log.warning(sentence)

    listed = ", ".join(
        f"{collective.operation} on {collective.ranks} ranks" for collective in measured
    )
    note = "\n".join([f"Efficiency measured: {listed}.", *sentences])
    if "instance" in options:
        return _attach(measured, note, options)
    return _new_instance(source, measured, note, options)


def _new_instance(
    source: Path, measured: Sequence[Measured], note: str, options: Options
) -> InstanceData:
    """Return an instance with one level that has the curves, and with a placeholder model."""
    if "rate" not in options:
        fix = "Give the peak bus bandwidth, such as `450 GB/s`, in the option `rate`."
        raise options.refuse("rate", "the peak rate is not known", fix)
    rate = options.quantity("rate", RATE, "1 GB/s")

    curves = []
    for collective in measured:
        caveat = _tree_caveat(collective, node_size=None)
        curves.append(_curve(collective, rate, options, caveat))
        note = _with_warning(note, caveat)

    level = {
        "name": options.text("level", "device"),
        "fanout": max(collective.ranks for collective in measured),
        "unit_bandwidth": options.text("rate", ""),
        "efficiency": curves,
    }
    values = {
        "problem": "hierarchical_sharding",
        "schema_version": 2,
        "name": options.text("name", source.stem),
        "source": f"{source.name} (nccl-tests)",
        "topology": {"kind": "hierarchy", "levels": [level]},
        "model": {"parameters": options.positive("parameters", 7e9), "unit_parameters": 0},
    }
    comments = {
        "topology": note,
        "model": "Placeholder: the log does not describe a model. Enter yours.",
    }
    return InstanceData(values, comments=comments)


def _attach(measured: Sequence[Measured], note: str, options: Options) -> InstanceData:
    """Return the instance of the option with the curves in one of its levels."""
    from planner.catalog.registry import get
    from planner.loading import load_document, load_instance
    from planner.loading.shared.keys import shared_paths

    path = Path(options.text("instance", ""))
    instance = load_instance(path)
    document = load_document(path)
    if instance.problem != "hierarchical_sharding":
        fix = "Name an instance of hierarchical_sharding."
        raise options.refuse("instance", f"it is an instance of {instance.problem}", fix)
    sharding_instance = cast("HierarchicalSharding", instance)

    # Keep the file as the user wrote it, if possible. A file that uses a description which all
    # problems share, such as a top-level `cluster`, has no levels to hold the curves. Unless its
    # NICs take them, it is replaced by the validated instance, which has the expanded levels.
    is_shared = bool(shared_paths(document.data, get(instance.problem)))
    written = instance.data() if is_shared else document.data
    data = _with_levels(sharding_instance, written, options)

    machine = sharding_instance.view.machine
    index = _level_index(machine.names, options)
    curves = []
    for collective in measured:
        rate = _peak_rate(machine, index, collective.groups)
        if "rate" in options:
            rate = options.quantity("rate", RATE, "1 GB/s")
        rate *= float(machine.link_share(index, collective.ranks))
        caveat = _tree_caveat(collective, _node_size(machine, index))
        curves.append(_curve(collective, rate, options, caveat))
        note = _with_warning(note, caveat)

    name = options.text("name", instance.name)
    note += f"\nThe curve belongs to the level `{machine.names[index]}`."
    if described := _with_measured_nics(sharding_instance, index, curves):
        return InstanceData(described | {"name": name}, comments={"cluster": note})
    if is_shared:
        log.warning(
            "`cluster`, `model` and `job` are replaced by the figures derived from them. To change "
            f"one, edit {path.name} and import again."
        )

    data["topology"]["levels"][index]["efficiency"] = curves
    return InstanceData(data | {"name": name}, comments={"topology": note})


def _with_measured_nics(
    instance: "HierarchicalSharding", level: int, curves: list[dict[str, Any]]
) -> dict[str, Any] | None:
    """Return the user's fields with the curves on the NICs, if one kind of NIC forms the level."""
    from planner.loading import load_instance
    from planner.loading.changes.written import for_change
    from planner.loading.validation.notes import without_notes
    from planner.models.descriptions.curves import Curve

    written = for_change(instance)
    if "cluster" not in written or "topology" in written:
        return None

    try:
        with without_notes():
            overrides = {"cluster.pools[*].nics[*].efficiency": curves}
            changed = load_instance(instance, overrides=overrides)
    except InputError:  # The nodes have no NICs.
        return None

    measured = tuple(Curve.model_validate(curve) for curve in curves)
    if changed.view.machine.efficiency[level].curves != measured:  # It is a level inside the nodes.
        return None

    described = for_change(changed)
    nics = [nic for pool in described["cluster"]["pools"] for nic in pool.get("nics", ())]
    return described if len({nic.get("fabric") for nic in nics}) == 1 else None


def _peak_rate(machine: "MachineArrays", level: int, groups: int) -> float:
    """Return the bus bandwidth at an efficiency of 1, while `groups` collectives run at once."""
    # A collective has all links of a unit, such as the NICs of a node, unless others share them.
    devices = int(machine.unit_devices[level])
    sharers = min(groups, devices)

    # A flat ring leaves a unit at one device, and the other algorithms at each of its members.
    senders = 1 if machine.algorithm == "flat_ring" else devices // sharers
    device_limit = senders * float(machine.device_bandwidth[level])
    return min(float(machine.unit_bandwidth[level]) / sharers, device_limit)


def _level_index(names: Sequence[str], options: Options) -> int:
    """Return the index of the level that was measured."""
    asked = options.text("level", names[0] if len(names) == 1 else "")
    if asked not in names:
        message = f"there is no level `{asked}`" if asked else "the level is not named"
        raise options.refuse("level", message, f"Write one of {', '.join(names)}.")
    return list(names).index(asked)


def _with_levels(
    instance: "HierarchicalSharding", data: dict[str, Any], options: Options
) -> dict[str, Any]:
    """Return the data of an instance with its levels written out, also those of a named cluster."""
    from planner.models.topologies.hierarchy import Hierarchy, NamedCluster

    values: dict[str, Any] = copy.deepcopy(data)
    machine = instance.topology
    # Replace a machine that is only named, such as `dgx_a100`, by its description in the catalog.
    # `normalised: False` writes its quantities with their units.
    if isinstance(machine, NamedCluster):
        memory = machine.memory()
        machine = machine.machine()
        values["topology"] = machine.model_dump(
            mode="json", exclude_defaults=True, context={"normalised": False}
        )
        values["topology"]["kind"] = machine.kind
        # The memory of a cluster comes with its name, which is gone now.
        values["limits"] = {"memory": f"{memory!r} B", **(values.get("limits") or {})}
    if not isinstance(machine, Hierarchy):
        raise options.refuse("instance", "a torus has no levels", "Name a hierarchy.")
    return values


def open_sources(source: Path, options: Options) -> list[Source]:
    """Return the files: one, or all texts of a folder in order of name, and those of `more`."""
    names = options.text("more", "")
    extra = [Path(name.strip()) for name in names.split(",") if name.strip()]
    in_folder = []
    if source.is_dir():
        in_folder = sorted(path for path in source.iterdir() if path.suffix in FORMAT.suffixes)

    paths = in_folder or [source]
    return [Source(path) for path in [*paths, *extra]]


def _node_size(machine: "MachineArrays", level: int) -> int | None:
    """Return the devices of a node, if this is the level that connects nodes."""
    is_outermost = level == len(machine.names) - 1
    if is_outermost or machine.names[level] == "node":
        return int(machine.unit_devices[level])
    return None


def _tree_caveat(collective: Measured, node_size: int | None) -> str | None:
    """Return a caveat for an all-reduce on two nodes; `node_size` serves logs without hosts."""
    ranks = collective.ranks
    if collective.operation != "all_reduce" or ranks == 2:
        return None
    fills_two_nodes = node_size is not None and ranks * collective.groups == 2 * node_size
    if 2 not in collective.node_counts and not (None in collective.node_counts and fills_two_nodes):
        return None

    # A tree sends the buffer once each way, whereas `busbw` counts the traffic of a ring.
    factor = 2 * (ranks - 1) / ranks
    return (
        f"The all_reduce on {ranks} ranks ran on two nodes, where NCCL's default tree reports up "
        f"to {factor:.3g} times the rate that gathers or more nodes reach. Measure "
        "`all_gather_perf` instead, or use a run with `NCCL_ALGO=Ring`."
    )


def _with_warning(note: str, warning: str | None) -> str:
    """Log a warning, if there is one, and return the instance's comment with it."""
    if warning is None:
        return note
    log.warning("warning: %s", warning)
    return f"{note}\n{warning}"


def _curve(
    collective: Measured, rate: float, options: Options, caveat: str | None
) -> dict[str, Any]:
    """Return a curve as an instance writes it, for a peak bus bandwidth `rate` in B/s.

    Raises `InputError` (`option-value`) where the collective is faster than the peak. The `caveat`
    of a tree is the fix if it can explain the excess.
    """
    for size, reached in collective.rates.items():
        if reached > rate * (1 + 1e-9):
            location = locations_text(collective.locations[size])
            message = (
                f"{location}: {collective.operation} of {size} B reaches "
                f"{reached / 1e9:.6g} GB/s, more than the peak of {rate / 1e9:.6g} GB/s"
            )
            fix = (
                "Give the peak bandwidth of the measured level. Leave out all-reduces with "
                "in-network reduction, and set `in_network_reduction` in the instance."
            )
            if caveat and max(collective.rates.values()) < 2 * rate:
                fix = caveat
            raise options.refuse("rate", message, fix)

    points = [
        {"size": f"{size} B", "efficiency": float(f"{min(reached / rate, 1.0):.12g}")}
        for size, reached in collective.rates.items()
    ]
    return {"operation": collective.operation, "group": collective.ranks, "points": points}
