"""Dumps of SGLang's expert distribution recorder.

`stat` has logical counts of all ranks. `per_pass` and `per_token` have a file for each rank, whose
ids are slots; they are mapped back to experts through the dump's final placement. The `stat` dumps
of a folder are successive windows, in the natural order of their names; equal ones count once.
So do equal records of one pass, because without an all-to-all every rank records all tokens.

`phase=decode` includes the verification passes of speculative decoding. Passes that mix both phases
(chunked prefill) count only for `all`; a note says how many were left out.
"""

# The three kinds of dump follow. A *slot* on a GPU holds one replica of an expert; SGLang calls
# slots physical and experts logical. Each token chooses k experts in a layer.
#
#     stat        {"rank": 0, "logical_count": [steps, layers, experts]}
#     per_pass    {"last_physical_to_logical_map": [layers, slots], "records": [
#                   {"forward_pass_id": 7, "global_physical_count": [layers, slots]}, ...]}
#     per_token   {"last_physical_to_logical_map": [layers, slots], "records": [
#                   {"forward_pass_id": 7, "forward_mode": 2,
#                    "topk_ids_of_layer": [layers, tokens, k]}, ...]}

from collections import defaultdict
from pathlib import Path
from typing import Any

import numpy as np
from numpy.typing import NDArray

from planner.formats.accounting import note, note_unused_keys, unknown_keys
from planner.formats.expert_placement import maps
from planner.formats.expert_placement.files import read_values, reading, sources
from planner.formats.expert_placement.recorded import (
    OPTIONS,
    add_pass_size,
    instance_of,
    joined,
    named_model,
    with_no_other_dense_layers,
)
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.yaml_writer import InstanceData
from planner.models.expert_placement.costs.replicas import sum_by_expert
from planner.models.expert_placement.input.array_checks import ids_of
from planner.models.expert_placement.input.fields import MAX_SIZE

FORMAT = Format(
    name="sglang-recorder",
    summary="A dump of SGLang's expert distribution recorder, or a folder of dumps.",
    problems=maps.PROBLEMS,
    suffixes=(".pt", ".json"),
    read=f"{__name__}:read",
    signature="planner.formats.expert_placement.sglang_recorder:signature",
    options={
        **OPTIONS,
        "phase": "passes to read from a `per_token` dump: `prefill`, `decode` or `all` (default)",
    },
)

_EXPECTED = "a `stat`, `per_pass` or `per_token` dump of SGLang's recorder"
_MODES_OF_PHASE = {"prefill": (1,), "decode": (2, 5)}
"""The values of SGLang's `ForwardMode` in each phase: `EXTEND` is 1, `DECODE` 2 and `TARGET_VERIFY`
5. The modes above 5 vary between SGLang's releases."""
_MIXED_MODE = 3
_DISTINCTIVE_KEYS = ("logical_count", "last_physical_to_logical_map", "forward_pass_id")
"""The keys by which a dump is recognised."""
_KNOWN_KEYS = (
    *_DISTINCTIVE_KEYS,
    "rank",
    "records",
    "forward_mode",
    "input_ids",
    "topk_ids_of_layer",
    "global_physical_count",
)


def signature(sample: Sample) -> Match:
    """Match the recorder's keys, in JSON or in the raw bytes of a PyTorch file."""
    dump = sample.inside("*.pt", "*.json")
    # A PyTorch file is a zip archive, so it has `members`. `head` is its first bytes.
    in_archive = dump.members and any(key.encode() in dump.head for key in _DISTINCTIVE_KEYS)
    return Match.of(in_archive or dump.has_keys("|".join(_DISTINCTIVE_KEYS)))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance of a dump; raises `InputError`."""
    phase = options.choice("phase", ("all", *_MODES_OF_PHASE), "all")
    recording = _Recording(_MODES_OF_PHASE.get(phase))

    for path in sources(source, "*.pt", "*.json"):
        with reading(path, _EXPECTED):
            dump = read_values(path)
            if isinstance(dump, dict) and {"logical_count", "records"} & set(dump):
                recording.add(dump)
                note_unused_keys(unknown_keys(dump, _KNOWN_KEYS), is_warning=False)
            elif source.is_dir():
                note_unused_keys([path.name], "Files")
            else:
                raise ValueError("the file has neither `logical_count` nor `records`")

    with reading(source, _EXPECTED):
        return _instance(source, options, recording)


class _Recording:
    """The routing in the dumps read so far. Passes are kept by their ID, to restore the order.

    Only passes with one of the forward `modes` are read; `None` stands for all modes.
    """

    def __init__(self, modes: tuple[int, ...] | None) -> None:
        self.modes = modes
        self.passes_without_phase: dict[int, set[int]] = defaultdict(set)
        """By forward mode: the passes with tokens that are neither prefill nor decode."""
        self.placement: NDArray[Any] | None = None
        """[layers, slots]: the expert in each slot, in the latest dump that has records."""
        self.windows: dict[int, NDArray[Any]] = {}
        """The loads [steps, layers, experts] of each `stat` dump (a window), by their hash."""
        self.window_hashes_of_rank: dict[str, set[int]] = defaultdict(set)
        """The windows that each rank has dumped."""
        self.pass_loads: dict[int, NDArray[Any]] = {}
        """The loads [layers, experts] of each pass in `per_pass` dumps, summed over the ranks."""
        self.pass_traces: dict[int, list[NDArray[Any]]] = defaultdict(list)
        """The experts [tokens, layers, k] of each pass in `per_token` dumps, one array per rank."""
        self.record_hashes: set[int] = set()
        self.has_repeated_records = False

    def add(self, dump: Any) -> None:
        """Add the content of one file."""
        if self.modes and not _has_forward_modes(dump):
            raise ValueError("only a `per_token` dump distinguishes prefill from decode")
        if "logical_count" in dump:
            self._add_window(dump)
            return

        expert_ids = np.asarray(dump["last_physical_to_logical_map"])
        # `ids_of` checks that all values are valid ids, and converts them to integers.
        self.placement = ids_of(expert_ids, "map", MAX_SIZE, least=0)
        for record in dump["records"]:
            if self.modes is not None and record["forward_mode"] not in self.modes:
                self._skip_pass(record)
                continue

            pass_id = int(record["forward_pass_id"])
            if "topk_ids_of_layer" in record:
                self._add_trace(pass_id, record, self.placement)
            else:
                self._add_loads(pass_id, record, self.placement)

    def _add_window(self, dump: Any) -> None:
        loads = np.array(np.asarray(dump["logical_count"]), ndmin=3)
        window_hash = hash(loads.astype(float).tobytes())
        if window_hash in self.windows:
            note("Dumps with equal counts, as of the ranks of one server, count once.")
        self.windows[window_hash] = loads
        self.window_hashes_of_rank[str(dump.get("rank", 0))].add(window_hash)

    def _skip_pass(self, record: Any) -> None:
        """Remember a skipped pass if it has tokens, and no choice of phase would read it."""
        mode = record["forward_mode"]
        if any(mode in modes for modes in _MODES_OF_PHASE.values()):
            return
        slots = np.asarray(record.get("topk_ids_of_layer", ()))
        if (slots >= 0).any():
            self.passes_without_phase[mode].add(int(record["forward_pass_id"]))

    def _add_trace(self, pass_id: int, record: Any, placement: NDArray[Any]) -> None:
        slots = np.asarray(record["topk_ids_of_layer"])  # [layers, tokens, k]
        if not slots.size:
            return

        slot_count = placement.shape[1]
        if slots.dtype.kind not in "iu":
            slots = ids_of(slots, f"pass {pass_id}", slot_count)
        if slots.ndim != 3 or len(slots) != len(placement) or slots.max() >= slot_count:
            raise ValueError(f"the ids of pass {pass_id} do not fit the map of the dump")

        if (slots >= 0).any() and not self._register(pass_id, record, slots):
            return

        # Look up the expert [layers, tokens, k] in each slot. Negative ids (padding) give -1.
        layer = np.arange(len(placement))[:, None, None]
        slot_or_first = np.maximum(slots, 0)
        expert_in_slot = placement[layer, slot_or_first]
        experts = np.where(slots < 0, -1, expert_in_slot)
        self.pass_traces[pass_id].append(experts.swapaxes(0, 1))

    def _add_loads(self, pass_id: int, record: Any, placement: NDArray[Any]) -> None:
        slot_loads = np.asarray(record["global_physical_count"])
        if slot_loads.shape != placement.shape:
            raise ValueError(f"the counts of pass {pass_id} do not fit the map of the dump")

        if slot_loads.any() and not self._register(pass_id, record, slot_loads):
            return

        # Add up the slots of each expert: [layers, slots] becomes [layers, experts].
        loads = sum_by_expert(placement, int(placement.max()) + 1, slot_loads).astype(np.int64)
        self.pass_loads[pass_id] = self.pass_loads.get(pass_id, 0) + loads

    def _register(self, pass_id: int, record: Any, routing: NDArray[Any]) -> bool:
        """Remember a record, and return whether it is the first of its pass with these tokens."""
        # With attention DP but no all-to-all, ranks with different inputs record the same routing.
        input_ids = np.asarray(record.get("input_ids", ()))
        record_hash = hash((pass_id, input_ids.tobytes(), routing.astype(float).tobytes()))
        if record_hash in self.record_hashes:
            self.has_repeated_records = True
            return False
        self.record_hashes.add(record_hash)
        return True

    def skipped_passes_note(self) -> str:
        """Return a sentence on the passes that belong to neither phase; empty if there is none."""
        if not self.passes_without_phase:
            return ""
        counts = []
        for mode, passes in sorted(self.passes_without_phase.items()):
            description = "mixed (chunked prefill)" if mode == _MIXED_MODE else f"of mode {mode}"
            counts.append(f"{len(passes)} {description}")
        return f"Passes of neither phase are left out: {', '.join(counts)}."

    def workload(self) -> tuple[str, NDArray[Any]]:
        """Return the kind of recording and its array.

        A `trace` has expert ids [tokens, layers, k], and `loads` counts [steps, layers, experts].
        """
        kinds_read = [dumps for dumps in (self.windows, self.pass_loads, self.pass_traces) if dumps]
        if not kinds_read:
            raise ValueError("no token was recorded")
        if len(kinds_read) > 1:
            raise ValueError("the dumps come from different recorder modes")

        if self.pass_traces:
            return "trace", self._trace()
        return "loads", self._loads()

    def _trace(self) -> NDArray[Any]:
        passes = [self.pass_traces[pass_id] for pass_id in sorted(self.pass_traces)]
        trace = np.concatenate([rank_trace for ranks in passes for rank_trace in ranks])
        is_choice_used = (trace >= 0).any(axis=(0, 1))  # Some of the k may be only padding.
        return np.asarray(trace[:, :, is_choice_used])

    def _loads(self) -> NDArray[Any]:
        if self.windows:
            # A `stat` dump counts all ranks, so every rank must have dumped the same windows.
            window_counts = [len(hashes) for hashes in self.window_hashes_of_rank.values()]
            if any(count < len(self.windows) for count in window_counts):
                message = "the ranks' `logical_count` differ, but each must be the sum of all"
                raise ValueError(message)
            loads = joined(list(self.windows.values()))
        else:
            loads = joined([self.pass_loads[pass_id] for pass_id in sorted(self.pass_loads)])
        step_has_tokens = loads.any(axis=(1, 2))
        return np.asarray(loads[step_has_tokens])


def _has_forward_modes(dump: Any) -> bool:
    """Return whether a dump gives the forward mode of each of its passes."""
    if "records" not in dump:  # A `stat` dump does not list its passes.
        return False
    return all("forward_mode" in record for record in dump["records"])


def _instance(source: Path, options: Options, recording: _Recording) -> InstanceData:
    """Return the instance of a complete recording, and note what limits its validity."""
    skipped_passes_note = recording.skipped_passes_note()
    if recording.modes and not (recording.pass_traces or recording.pass_loads):
        fix = f"{skipped_passes_note} Give another phase, or `all`.".strip()
        raise options.refuse("phase", "no token was recorded in this phase", fix)

    kind, array = recording.workload()
    if recording.placement is not None:
        note("Valid only if no expert moved during the recording.", is_warning=False)
    if recording.has_repeated_records:
        note("Ranks with equal records of a pass, as without an all-to-all backend, count once.")
    if skipped_passes_note:
        note(skipped_passes_note)
    # With `nearest`, a rank prefers an expert's replica on its own GPU, and then on its node.
    data = instance_of(source, options, kind, array, placement=recording.placement, split="nearest")

    # The tokens of a pass are its expert choices in one layer, divided by k. The busiest layer is
    # used, since dense layers route nothing. `stat` dumps give no such estimate.
    if recording.pass_traces:
        _, _, top_k = array.shape
        choices_by_pass = [_most_choices(traces) for traces in recording.pass_traces.values()]
        add_pass_size(data, choices_by_pass, top_k)
    elif recording.pass_loads:
        choices = array.sum(axis=2)  # [passes, layers]
        add_pass_size(data, choices.max(axis=1), named_model(options).experts_per_token)

    return with_no_other_dense_layers(data)


def _most_choices(traces_of_ranks: list[NDArray[Any]]) -> int:
    """Return the count of expert choices in the busiest layer of one pass."""
    is_choice = np.concatenate(traces_of_ranks) >= 0  # [tokens, layers, k]; padding is negative.
    choices_by_layer = is_choice.sum(axis=(0, 2))
    return int(choices_by_layer.max())
