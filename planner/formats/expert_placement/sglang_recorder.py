"""Dumps of SGLang's expert distribution recorder.

`stat` has logical counts of all ranks. `per_pass` and `per_token` have a file for each rank, whose
ids are slots; they are mapped back to experts through the dump's final placement. The `stat` dumps
of a folder are successive windows, in the natural order of their names; equal ones count once.

`phase=decode` includes the verification passes of speculative decoding. Passes that mix both phases
(chunked prefill) count only for `all`; a note says how many were left out.
"""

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
    of_whole_decoder,
)
from planner.formats.format import Format
from planner.formats.options import Options
from planner.formats.sample import Match, Sample
from planner.formats.yaml_writer import InstanceData
from planner.models.expert_placement.costs.replicas import by_expert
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
_MODES = {"prefill": (1,), "decode": (2, 5)}
"""SGLang's `ForwardMode.EXTEND`; `DECODE` and `TARGET_VERIFY`. Those above 5 vary by release."""
_MIXED = 3
_KEYS = ("logical_count", "last_physical_to_logical_map", "forward_pass_id")
_RECORD_KEYS = ("rank", "records", "forward_mode", "topk_ids_of_layer", "global_physical_count")


def signature(sample: Sample) -> Match:
    """Match the recorder's keys, in JSON or in the raw bytes of a PyTorch file."""
    dump = sample.inside("*.pt", "*.json")
    in_archive = dump.members and any(key.encode() in dump.head for key in _KEYS)
    return Match.of(in_archive or dump.has_keys("|".join(_KEYS)))


def read(source: Path, options: Options) -> InstanceData:
    """Return the instance of a dump; raises `InputError`."""
    recording = _Recording(_MODES.get(options.choice("phase", ("all", *_MODES), "all")))
    for path in sources(source, "*.pt", "*.json"):
        with reading(path, _EXPECTED):
            dump = read_values(path)
            if isinstance(dump, dict) and {"logical_count", "records"} & set(dump):
                recording.add(dump)
                note_unused_keys(unknown_keys(dump, _KEYS + _RECORD_KEYS), is_warning=False)
            elif source.is_dir():
                note_unused_keys([path.name], "Files")
            else:
                raise ValueError("the file has neither `logical_count` nor `records`")
    with reading(source, _EXPECTED):
        left_out = recording.left_out()
        if recording.modes and not (recording.tokens or recording.passes):
            fix = f"{left_out} Give another phase, or `all`.".strip()
            raise options.refuse("phase", "no token was recorded in this phase", fix)
        kind, array = recording.whole()
        if (current := recording.current) is not None:
            note("Valid only if no expert moved during the recording.", is_warning=False)
        if left_out:
            note(left_out)
        data = instance_of(source, options, kind, array, current=current, split="nearest")
        if recording.tokens:
            by_pass = (np.concatenate(parts) >= 0 for parts in recording.tokens.values())
            add_pass_size(data, [ids.sum(axis=(0, 2)).max() for ids in by_pass], array.shape[2])
        elif recording.passes:
            add_pass_size(
                data, array.sum(axis=2).max(axis=1), named_model(options).experts_per_token
            )
        return of_whole_decoder(data)


class _Recording:
    """What the files read so far hold; passes are kept by their number, to restore their order."""

    def __init__(self, modes: tuple[int, ...] | None) -> None:
        self.modes = modes
        self.without_phase: dict[int, set[int]] = defaultdict(set)
        """Numbers of the passes with tokens that belong to neither phase, by their mode."""
        self.current: NDArray[Any] | None = None
        self.windows: dict[int, NDArray[Any]] = {}
        """The steps of each `stat` dump, by the hash of its counts."""
        self.windows_of_rank: dict[str, set[int]] = defaultdict(set)
        self.passes: dict[int, NDArray[Any]] = {}
        self.tokens: dict[int, list[NDArray[Any]]] = defaultdict(list)

    def add(self, dump: Any) -> None:
        if self.modes and not all("forward_mode" in each for each in dump.get("records", [{}])):
            raise ValueError("only a `per_token` dump distinguishes prefill from decode")
        if "logical_count" in dump:
            steps = np.array(np.asarray(dump["logical_count"]), ndmin=3)
            if (key := hash(steps.astype(float).tobytes())) in self.windows:
                note("Dumps with equal counts, as of the ranks of one server, count once.")
            self.windows[key] = steps
            self.windows_of_rank[str(dump.get("rank", 0))].add(key)
            return
        self.current = logical = ids_of(
            np.asarray(dump["last_physical_to_logical_map"]), "map", MAX_SIZE, least=0
        )
        for record in dump["records"]:
            if self.modes is None or record["forward_mode"] in self.modes:
                self._add_pass(record, logical)
            elif not any(record["forward_mode"] in modes for modes in _MODES.values()):
                slots = np.asarray(record.get("topk_ids_of_layer", ()))
                if (slots >= 0).any():
                    self.without_phase[record["forward_mode"]].add(int(record["forward_pass_id"]))

    def left_out(self) -> str:
        """Return a sentence on the passes that belong to neither phase; empty if there is none."""
        counts = [
            f"{len(passes)} {'mixed (chunked prefill)' if mode == _MIXED else f'of mode {mode}'}"
            for mode, passes in sorted(self.without_phase.items())
        ]
        return f"Passes of neither phase are left out: {', '.join(counts)}." if counts else ""

    def _add_pass(self, record: Any, logical: NDArray[Any]) -> None:
        number = int(record["forward_pass_id"])
        if "topk_ids_of_layer" in record:
            slots = np.asarray(record["topk_ids_of_layer"])
            if not slots.size:
                return
            if slots.dtype.kind not in "iu":
                slots = ids_of(slots, f"pass {number}", logical.shape[1])
            if slots.ndim != 3 or len(slots) != len(logical) or slots.max() >= logical.shape[1]:
                raise ValueError(f"the ids of pass {number} do not fit the map of the dump")
            experts = logical[np.arange(len(logical))[:, None, None], np.maximum(slots, 0)]
            self.tokens[number].append(np.where(slots < 0, -1, experts).swapaxes(0, 1))
            return
        counts = np.asarray(record["global_physical_count"])
        if counts.shape != logical.shape:
            raise ValueError(f"the counts of pass {number} do not fit the map of the dump")
        loads = by_expert(logical, int(logical.max()) + 1, counts).astype(np.int64)
        self.passes[number] = self.passes.get(number, 0) + loads

    def whole(self) -> tuple[str, NDArray[Any]]:
        """Return the field of the workload and its array."""
        modes = sum(map(bool, (self.windows, self.passes, self.tokens)))
        if modes != 1:
            raise ValueError(
                "the dumps come from different recorder modes" if modes else "no token was recorded"
            )
        if self.tokens:
            trace = np.concatenate([part for at in sorted(self.tokens) for part in self.tokens[at]])
            return "trace", trace[:, :, (trace >= 0).any(axis=(0, 1))]
        if any(len(keys) < len(self.windows) for keys in self.windows_of_rank.values()):
            raise ValueError("the ranks' `logical_count` differ, but each must be the sum of all")
        steps = joined([*self.windows.values()] or [self.passes[at] for at in sorted(self.passes)])
        return "loads", steps[steps.any(axis=(1, 2))]
