"""What `rocm-smi --showtopo` and `amd-smi topology` tell of a machine, as text, JSON or CSV.

All of them give the type of each link, XGMI or PCIE. `amd-smi` adds the bandwidth that the driver
knows, in MB/s and one direction, as `50000-100000`: of a single XGMI link, and of all between the
two GPUs. It is `0-0` where there is none without a third GPU, or where the driver does not know.

Type XGMI and one hop are printed for any two GPUs of a fabric. Only the weight counts the physical
links between them (`kfd_fill_gpu_xgmi_link_to_gpu` in Linux's amdkfd/kfd_crat.c).
"""

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any

from pydantic_core import PydanticCustomError

from planner.formats.accounting import note, note_unused_keys, unknown_keys
from planner.formats.gossip_rates.gpus.matrices import find_matrices, only_matrix, read_entries
from planner.formats.gossip_rates.gpus.tools import ROCM_LINK, refuse_known
from planner.formats.source import Source, whole
from planner.loading.documents.json_reader import unique_keys

_AMD_TOOL, _ROCM_TOOL = "amd-smi topology", "rocm-smi --showtopo"
_GIVE = f"Give the whole output of `{_AMD_TOOL}` or `{_ROCM_TOOL}`."
_RATES = re.compile(r"([0-9]{1,9})-([0-9]{1,9})")
_ROCM = re.compile(rf'"{ROCM_LINK}"\s*:\s*"(\w+)"')
_ROCM_WEIGHT = re.compile(r'Weight between DRM devices (\d{1,6}) and (\d{1,6})"\s*:\s*"?(\d+)')
_COLUMN = re.compile(r"bdf$|link_type_|numa_bandwidth_|weight_")
_KEYS = ("gpu", "bdf", "links", "bandwidth")
_BY_GPU = dict.fromkeys(("link_type", "numa_bandwidth", "weight"), 1)
_LINK_WEIGHT = 15
"""Per XGMI link. Partitions of an MI300 have 13 within a socket and 41 across one link."""


@dataclass(slots=True)
class Machine:
    """GPUs, and what each says of its link to another; the two may disagree."""

    names: list[str]
    tool: str
    """The command that printed it."""
    types: dict[tuple[str, str], str] = field(default_factory=dict)
    """XGMI, PCIE, or something else where it is not known."""
    rates: dict[tuple[str, str], tuple[int, int]] = field(default_factory=dict)
    """MB/s of a single link and of all, where the driver knows them."""
    without_rate: set[tuple[str, str]] = field(default_factory=set)
    """Pairs whose bandwidth is `0-0`."""
    weights: dict[tuple[str, str], int] = field(default_factory=dict)

    def hops(self, one: str, other: str) -> int:
        """Return how many XGMI links at least lie between two GPUs of one fabric."""
        pairs = {(one, other), (other, one)}
        if weight := max(self.weights.get(pair, 0) for pair in pairs):
            return 1 if weight % _LINK_WEIGHT else weight // _LINK_WEIGHT
        # Some drivers print `0-0` for every pair, which then says nothing.
        return 2 if self.rates and pairs <= self.without_rate else 1

    def set_weight(self, one: str, other: str, text: object) -> None:
        """Note a weight as it is printed."""
        if weight := whole(str(text)):
            self.weights[one, other] = weight

    def set_rate(self, one: str, other: str, text: object) -> None:
        """Note a bandwidth as it is printed."""
        found = _RATES.fullmatch(str(text))
        if found is not None and 0 < int(found[1]) <= int(found[2]):
            self.rates[one, other] = (int(found[1]), int(found[2]))
        elif text == "0-0":
            self.without_rate.add((one, other))


def read_machine(source: Source) -> Machine:
    """Return the GPUs of a file and their links.

    Raises `InputError` (`import-syntax`, `import-count`) where it is something else, or not whole.
    """
    if pairs := _ROCM.findall(source.text):
        numbers = sorted({int(number) for a, b, _ in pairs for number in (a, b)})
        types = {(f"GPU{int(a)}", f"GPU{int(b)}"): kind for a, b, kind in pairs}
        weights = _ROCM_WEIGHT.findall(source.text)
        if any(len({x[:2] for x in found}) < len(set(found)) for found in (pairs, weights)):
            source.stop("duplicate-key", "a pair of GPUs has two link types or weights", _GIVE)
        note("Only the link types and weights are used of the file's keys.", is_warning=False)
        machine = Machine([f"GPU{number}" for number in numbers], _ROCM_TOOL, types)
        for a, b, weight in weights:
            machine.set_weight(f"GPU{int(a)}", f"GPU{int(b)}", weight)
        return machine
    if "link_type_gpu_" in source.text:
        rows = source.table({}, needed=("gpu",), is_used=_COLUMN.match).records()
        return _from_records(source, [_unflatten(cells) for _, cells in rows])
    if '"link_type"' in source.text:
        if re.search(r'"link_status"\s*:\s*"DISABLED"', source.text):
            note("`link_status` is not used: links that are `DISABLED` count like the others.")
        return _from_records(source, _json(source))
    return _from_matrices(source)


def _from_matrices(source: Source) -> Machine:
    matrices = find_matrices(source.text)
    types, rates = (only_matrix(source, matrices, kind) for kind in ("links", "rates"))
    if types is None:
        refuse_known(source, matrices)
        source.stop("import-syntax", "there is no table of link types", _GIVE)
    entries = read_entries(source, types, _GIVE)
    machine = Machine(types.names, _ROCM_TOOL if types.names[0].startswith("GPU") else _AMD_TOOL)
    machine.types = {(a, b): entry.upper() for _, a, b, entry in entries if a != b}
    for _, a, b, entry in [] if rates is None else read_entries(source, rates, _GIVE):
        machine.set_rate(a, b, entry)
    if "XGMI" in machine.types.values() and (weights := only_matrix(source, matrices, "weights")):
        for _, a, b, entry in read_entries(source, weights, _GIVE):
            machine.set_weight(a, b, entry)
    source.stop_if_faulty()
    return machine


def _json(source: Source) -> Any:
    """Return the JSON in a text, which may begin with a command or a warning."""
    start = re.search(r"^\s*[\[{]", source.text, re.MULTILINE)
    try:
        decoder = json.JSONDecoder(object_pairs_hook=unique_keys)
        return decoder.raw_decode(source.text, start.end() - 1 if start else 0)[0]
    except PydanticCustomError as error:
        source.stop(error.type, error.message(), _GIVE)
    except (ValueError, RecursionError):
        source.stop("import-syntax", "the JSON is incomplete", _GIVE)


def _unflatten(cells: Mapping[str, str]) -> dict[str, Any]:
    """Return a line of CSV in the form of the JSON before ROCm 6.2."""
    record: dict[str, Any] = {"gpu": cells["gpu"], "bdf": cells.get("bdf")}
    for key in _BY_GPU:
        start = f"{key}_"
        record[key] = {k.removeprefix(start): v for k, v in cells.items() if k.startswith(start)}
    return record


def _from_records(source: Source, records: Any) -> Machine:
    """Return the machine that a list with an entry per GPU describes."""
    if isinstance(records, Mapping):
        records = next((each for each in records.values() if isinstance(each, list)), records)
    note_unused_keys(unknown_keys(records, _KEYS, _BY_GPU), is_warning=False)
    try:
        names = {int(one["gpu"]): str(one.get("bdf") or f"GPU{one['gpu']}") for one in records}
        machine = Machine(list(names.values()), _AMD_TOOL)
        for one in records:
            for number, kind, rate, weight in _links(one):
                if number in names and number != int(one["gpu"]):
                    pair = (names[int(one["gpu"])], names[number])
                    machine.types[pair] = str(kind).upper()
                    machine.set_rate(*pair, rate)
                    machine.set_weight(*pair, weight)
    except (KeyError, TypeError, ValueError, OverflowError, AttributeError):
        source.stop("import-syntax", "an entry is not as `amd-smi topology` writes it", _GIVE)
    return machine


def _links(record: Mapping[str, Any]) -> Iterator[tuple[int, object, object, object]]:
    """Yield number, type, bandwidth and weight of each GPU that one GPU tells of."""
    if "links" in record:
        for link in record["links"]:
            yield int(link["gpu"]), link["link_type"], link.get("bandwidth"), link.get("weight")
        return
    for key, kind in record["link_type"].items():
        rate = record.get("numa_bandwidth", {}).get(key)
        yield int(key.removeprefix("gpu_")), kind, rate, record.get("weight", {}).get(key)
