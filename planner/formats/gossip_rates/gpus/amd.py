"""Parses the output of `rocm-smi --showtopo` and `amd-smi topology`, as text, JSON or CSV.

    [{"gpu": 0, "bdf": "0000:0c:00.0", "links": [
        {"gpu": 1, "link_type": "XGMI", "weight": 15, "bandwidth": "50000-100000"}, ...]}, ...]

For each ordered pair of GPUs, the output has up to three values:

- The link type, XGMI or PCIE. Any two GPUs of one fabric have the type XGMI, even without a direct
  link.
- The weight, a distance of 15 per XGMI link on the path. No other value counts these hops
  (`kfd_fill_gpu_xgmi_link_to_gpu` in Linux's amdkfd/kfd_crat.c).
- The bandwidth in MB/s and one direction: that of a single XGMI link, and that of all parallel
  ones. It is `0-0` if there is no direct link, or if the driver does not know.
"""

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from pydantic_core import PydanticCustomError

from planner.formats.accounting import note, note_unused_keys, unknown_keys
from planner.formats.gossip_rates.gpus.matrices import find_matrices, only_matrix, read_entries
from planner.formats.gossip_rates.gpus.tools import ROCM_LINK, refuse_other_tool
from planner.formats.source import Source, whole
from planner.loading.documents.json_reader import unique_keys

_AMD_TOOL, _ROCM_TOOL = "amd-smi topology", "rocm-smi --showtopo"
_FIX = f"Give the whole output of `{_AMD_TOOL}` or `{_ROCM_TOOL}`."
# 50000-100000
_RATES = re.compile(r"([0-9]{1,9})-([0-9]{1,9})")
# "(Topology) Link type between DRM devices 0 and 1": "XGMI"
_ROCM_TYPE = re.compile(rf'"{ROCM_LINK}"\s*:\s*"(\w+)"')
# "(Topology) Weight between DRM devices 0 and 1": "15"
_ROCM_WEIGHT = re.compile(r'Weight between DRM devices (\d{1,6}) and (\d{1,6})"\s*:\s*"?(\d+)')
# The CSV headings bdf, link_type_gpu_1, numa_bandwidth_gpu_1 and weight_gpu_1.
_USED_COLUMN = re.compile(r"bdf$|link_type_|numa_bandwidth_|weight_")
_KEYS = ("gpu", "bdf", "links", "bandwidth")
_OLD_FORM_KEYS = ("link_type", "numa_bandwidth", "weight")
"""Before ROCm 6.2, `amd-smi` wrote `{"gpu": 0, "weight": {"gpu_1": 15}}` instead of `links`."""
_LINK_WEIGHT = 15
"""The weight of one XGMI hop. An MI300 can be split into *partitions*, which appear as GPUs; these
have the weight 13 within a socket, and 41 across one link."""


class Bandwidth(NamedTuple):
    """MB/s in one direction between two GPUs."""

    one_link: int
    all_links: int


@dataclass(slots=True)
class Machine:
    """GPUs, and what each says of its link to another; the two may disagree."""

    names: list[str]
    tool: str
    """The command that printed it."""
    link_types: dict[tuple[str, str], str] = field(default_factory=dict)
    """XGMI, PCIE, or something else where it is not known."""
    bandwidths: dict[tuple[str, str], Bandwidth] = field(default_factory=dict)
    """Only of the pairs whose bandwidth the driver knows."""
    without_bandwidth: set[tuple[str, str]] = field(default_factory=set)
    """Pairs whose bandwidth is `0-0`."""
    weights: dict[tuple[str, str], int] = field(default_factory=dict)

    def hops(self, one: str, other: str) -> int:
        """Return how many XGMI links at least lie between two GPUs of one fabric."""
        pairs = {(one, other), (other, one)}
        weight = max(self.weights.get(pair, 0) for pair in pairs)
        if weight:
            are_partitions = weight % _LINK_WEIGHT != 0
            return 1 if are_partitions else weight // _LINK_WEIGHT

        # `0-0` shows that there is no direct link, unless the driver prints it for every pair.
        is_indirect = bool(self.bandwidths) and pairs <= self.without_bandwidth
        return 2 if is_indirect else 1

    def set_weight(self, one: str, other: str, text: object) -> None:
        """Store a printed weight, if it is a positive integer."""
        if weight := whole(str(text)):
            self.weights[one, other] = weight

    def set_bandwidth(self, one: str, other: str, text: object) -> None:
        """Store a printed bandwidth, if it is valid or `0-0`."""
        match = _RATES.fullmatch(str(text))
        if match is None:
            return

        one_link, all_links = map(int, match.groups())
        if 0 < one_link <= all_links:
            self.bandwidths[one, other] = Bandwidth(one_link, all_links)
        elif text == "0-0":
            self.without_bandwidth.add((one, other))


def read_machine(source: Source) -> Machine:
    """Return the GPUs of a file and their links.

    Raises `InputError` (`import-syntax`, `import-count`) for other or incomplete output.
    """
    if _ROCM_TYPE.search(source.text):
        return _from_rocm_json(source)

    if "link_type_gpu_" in source.text:  # A column of the CSV of `amd-smi`.
        rows = source.table({}, needed=("gpu",), is_used=_USED_COLUMN.match).records()
        return _from_records(source, [_unflatten(cells) for _, cells in rows])

    if '"link_type"' in source.text:  # A key of the JSON of `amd-smi`.
        # "link_status": "DISABLED"
        if re.search(r'"link_status"\s*:\s*"DISABLED"', source.text):
            note("`link_status` is not used: links that are `DISABLED` count like the others.")
        return _from_records(source, _json(source))

    return _from_matrices(source)


def _from_rocm_json(source: Source) -> Machine:
    """Read keys such as `(Topology) Link type between DRM devices 0 and 1` from the text."""
    # Both are lists of (GPU number, GPU number, value), as texts.
    link_types = _ROCM_TYPE.findall(source.text)
    weights = _ROCM_WEIGHT.findall(source.text)
    for entries in (link_types, weights):
        value_of = {(a, b): value for a, b, value in entries}
        if any(value != value_of[a, b] for a, b, value in entries):
            source.stop("duplicate-key", "a pair of GPUs has two link types or weights", _FIX)
    note("Only the link types and weights are used of the file's keys.", is_warning=False)

    numbers = sorted({int(number) for a, b, _ in link_types for number in (a, b)})
    machine = Machine([f"GPU{number}" for number in numbers], _ROCM_TOOL)
    for a, b, link_type in link_types:
        machine.link_types[f"GPU{int(a)}", f"GPU{int(b)}"] = link_type
    for a, b, weight in weights:
        machine.set_weight(f"GPU{int(a)}", f"GPU{int(b)}", weight)
    return machine


def _from_matrices(source: Source) -> Machine:
    """Read the plain text of either tool, which has one square table per value."""
    matrices = find_matrices(source.text)
    types = only_matrix(source, matrices, "links")
    rates = only_matrix(source, matrices, "rates")
    if types is None:
        refuse_other_tool(source, matrices)
        source.stop("import-syntax", "there is no table of link types", _FIX)

    # `rocm-smi` numbers the GPUs, and `amd-smi` gives their PCI addresses.
    tool = _ROCM_TOOL if types.names[0].startswith("GPU") else _AMD_TOOL
    machine = Machine(types.names, tool)
    for _, a, b, entry in read_entries(source, types, _FIX):
        if a != b:
            machine.link_types[a, b] = entry.upper()

    if rates is not None:
        for _, a, b, entry in read_entries(source, rates, _FIX):
            machine.set_bandwidth(a, b, entry)

    # Weights only serve to count XGMI hops.
    if "XGMI" in machine.link_types.values():
        weights = only_matrix(source, matrices, "weights")
        if weights is not None:
            for _, a, b, entry in read_entries(source, weights, _FIX):
                machine.set_weight(a, b, entry)

    source.stop_if_faulty()
    return machine


def _json(source: Source) -> Any:
    """Return the JSON in a text, which may begin with a command or a warning."""
    # The first line that begins with `[` or `{`.
    opening_bracket = re.search(r"^\s*[\[{]", source.text, re.MULTILINE)
    start = opening_bracket.end() - 1 if opening_bracket else 0
    try:
        value, _ = json.JSONDecoder(object_pairs_hook=unique_keys).raw_decode(source.text, start)
    except PydanticCustomError as error:
        source.stop(error.type, error.message(), _FIX)
    except (ValueError, RecursionError):
        source.stop("import-syntax", "the JSON is incomplete", _FIX)
    return value


def _unflatten(cells: Mapping[str, str]) -> dict[str, Any]:
    """Return a line of CSV in the form of the JSON before ROCm 6.2."""
    record: dict[str, Any] = {"gpu": cells["gpu"], "bdf": cells.get("bdf")}
    for key in _OLD_FORM_KEYS:
        # The column `weight_gpu_1` becomes record["weight"]["gpu_1"].
        prefix = f"{key}_"
        columns = [column for column in cells if column.startswith(prefix)]
        record[key] = {column.removeprefix(prefix): cells[column] for column in columns}
    return record


def _from_records(source: Source, records: Any) -> Machine:
    """Return the machine that a list with an entry per GPU describes."""
    if isinstance(records, Mapping):  # The list may be wrapped in an object.
        records = next((value for value in records.values() if isinstance(value, list)), records)
    levels_of_gpu_names = dict.fromkeys(_OLD_FORM_KEYS, 1)
    note_unused_keys(unknown_keys(records, _KEYS, levels_of_gpu_names), is_warning=False)

    try:
        # A GPU is named by its PCI address (`bdf`) if that is given.
        names: dict[int, str] = {}
        for record in records:
            names[int(record["gpu"])] = str(record.get("bdf") or f"GPU{record['gpu']}")

        machine = Machine(list(names.values()), _AMD_TOOL)
        for record in records:
            gpu = int(record["gpu"])
            for peer, link_type, rate, weight in _peer_links(record):
                if peer in names and peer != gpu:
                    pair = (names[gpu], names[peer])
                    machine.link_types[pair] = str(link_type).upper()
                    machine.set_bandwidth(*pair, rate)
                    machine.set_weight(*pair, weight)
    except (KeyError, TypeError, ValueError, OverflowError, AttributeError):
        source.stop("import-syntax", "an entry is not as `amd-smi topology` writes it", _FIX)
    return machine


def _peer_links(record: Mapping[str, Any]) -> Iterator[tuple[int, object, object, object]]:
    """Yield the number, link type, bandwidth and weight of each peer in one GPU's record."""
    if "links" in record:
        for link in record["links"]:
            yield int(link["gpu"]), link["link_type"], link.get("bandwidth"), link.get("weight")
        return

    # The form before ROCm 6.2 has one object per value, with keys such as `gpu_1`.
    for key, link_type in record["link_type"].items():
        rate = record.get("numa_bandwidth", {}).get(key)
        yield int(key.removeprefix("gpu_")), link_type, rate, record.get("weight", {}).get(key)
