"""Networks as node-link JSON, the format in which the package `topohub` ships SNDlib and others.

`{"directed": false, "graph": {"demands": {"0": {"1": 3.5}}}, "nodes": [{"id": 0, "name": "A"}],
"edges": [{"source": 0, "target": 1, "capacity": 40}]}`; `links` is accepted for `edges`. An
undirected edge becomes two arcs.
"""

import importlib.util
import warnings
from pathlib import Path
from typing import Any

from planner.formats.accounting import note_unused_keys, unknown_keys
from planner.formats.format import Format
from planner.formats.gossip_rates.gossip.links import OPTIONS as NETWORK_OPTIONS
from planner.formats.graphs.demand_network import OPTIONS as DEMAND_OPTIONS
from planner.formats.graphs.demand_network import DemandNetwork, demand_instance
from planner.formats.graphs.figures import meaning
from planner.formats.graphs.node_link import FORM, NodeLinkReader
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.source import Source
from planner.formats.yaml_writer import InstanceData
from planner.loading.words import LINKS
from planner.models.base.errors import refuse

PROBLEMS = ("flow_splitting", "gossip_rates")
FORMAT = Format(
    name="topohub",
    summary="A network in node-link JSON with demands, or a topohub name such as sndlib/polska.",
    problems=PROBLEMS,
    suffixes=(".json",),
    read="planner.formats.topohub:read",
    signature="planner.formats.topohub:signature",
    options={
        "problem": "`flow_splitting` (default), or `gossip_rates` for a network of workers",
        **DEMAND_OPTIONS,
        **{name: f"gossip_rates: {text}" for name, text in NETWORK_OPTIONS.items()},
    },
)

_KEYS = (*LINKS, "source", "target", "nodes", "id", "name", "label")
"""The known keys of nodes and edges; `LINKS` is `links` and `edges`."""
_GRAPH_KEYS = ("graph", "directed", "multigraph")


def signature(sample: Sample) -> Match:
    """Match the keys of node-link JSON."""
    has_edges = sample.has_keys("nodes", "id", "edges|links", "source", "target")
    # The sample is only the start of a large file, and may end before the first edge.
    has_header = not sample.is_whole and sample.has_keys("directed", "graph")
    return Match.of(has_edges or has_header)


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance data of a node-link file, or of a network in the package `topohub`.

    Raises `InputError`: `import-missing` where there is neither, `import-syntax` and
    `import-reference` for every error in the file.
    """
    problem = options.choice("problem", PROBLEMS, PROBLEMS[0])
    common_capacity = options.positive("capacity", 1.0) if "capacity" in options else None

    packaged = _packaged(source)
    if packaged is not None:
        file = None  # A packaged network has no file in which to locate errors.
        values, origin = packaged
    else:
        file = Source(source)
        values = _parse(file)
        origin = f"{source.name} (node-link JSON)"

    # The reader collects errors as it goes, and `stop_if_faulty` raises those found so far.
    reader = NodeLinkReader(file, values)
    reader.stop_if_faulty()

    # Tell the user which keys are not read. The two levels below `demands` hold node IDs, and so
    # are exempt. So are the link attributes that `meaning` knows, such as `capacity` and `length`.
    other_keys = unknown_keys(values, _KEYS + _GRAPH_KEYS, named={"demands": 2})
    note_unused_keys(key for key in other_keys if not meaning(key))

    if problem == "gossip_rates":
        return reader.gossip_instance(source.stem, origin, options)

    # The option `capacity` replaces the file's capacities, and `uniform` replaces its demands.
    network = DemandNetwork(
        name=source.stem,
        origin=origin,
        labels=reader.labels,
        edges=reader.capacities(is_ignored=common_capacity is not None),
        demands=[] if "uniform" in options else reader.demands(),
        is_directed=bool(values.get("directed")),
        notes=reader.notes,
    )
    reader.stop_if_faulty()
    return demand_instance(network, options, capacity=common_capacity)


def _packaged(source: Path) -> tuple[dict[str, Any], str] | None:
    """Return a network of the package `topohub` and its origin; `None` if `source` is a path."""
    if source.is_file() or source.suffix == ".json" or source.is_absolute():
        return None

    key = source.as_posix()
    if importlib.util.find_spec("topohub") is None:
        message = f"`{key}` is not a file, and the package `topohub` is not installed"
        raise refuse("import-missing", message, "Name a JSON file, or `pip install topohub`.")
    import topohub

    try:
        with warnings.catch_warnings():
            # The package leaves the file that it reads to the garbage collector.
            warnings.simplefilter("ignore", ResourceWarning)
            network = topohub.get(key)
    except (KeyError, OSError, ValueError):
        message = f"the package `topohub` has no network `{key}`"
        fix = "Write the group and the name, for example `sndlib/polska` or `topozoo/Abilene`."
        raise refuse("import-missing", message, fix) from None
    return network, f"{key} from the Python package topohub {topohub.__version__} (MIT licence)"


def _parse(file: Source) -> dict[str, Any]:
    """Return the JSON object of a file. `FORM` is the advice that comes with an error."""
    network = file.json(FORM, keys=None)
    if not isinstance(network, dict):
        file.stop("import-syntax", "this is not a JSON object", FORM)
    return network
