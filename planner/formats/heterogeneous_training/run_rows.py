"""The rows of a table of training runs, each as an instance, a plan and what was measured."""

import contextlib
import math
import re
from collections.abc import Mapping
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from planner.formats.accounting import note
from planner.formats.heterogeneous_training import fine_tuning_rows as fine_tuning
from planner.formats.options import Options
from planner.formats.source import Source, whole_cell
from planner.loading.data_files.tables import Table, TableError, read_table
from planner.loading.words import choices, fold, in_lines, quote
from planner.models.base.errors import InputError
from planner.models.base.quantities import LINK_RATE

if TYPE_CHECKING:
    from planner.models.descriptions.transformer import Transformer
    from planner.models.heterogeneous_training import Instance
    from planner.models.heterogeneous_training.input.pipeline_plan import PipelinePlan
    from planner.solvers.heterogeneous_training.calibration.measurement import Measurement

Columns = Mapping[str, tuple[str, ...]]
"""Columns with their other names."""

NEEDED: Columns = {
    "layers": ("num_layers",),
    "hidden": ("hidden_size",),
    "heads": ("attention_heads", "num_attention_heads"),
    "sequence": ("sequence_length", "seq_length"),
    "global_batch": ("global_batch_size", "gbs"),
    "micro_batch": ("micro_batch_size", "mbs"),
    "tensor": ("tensor_parallelism", "tp", "tensor_model_parallel_size"),
    "pipeline": ("pipeline_parallelism", "pp", "pipeline_model_parallel_size"),
    "data": ("data_parallelism", "dp", "data_parallel_size"),
}
NEEDED_WITH_NAME: Columns = {
    "model": (),
    "gpus": ("num_gpus", "world_size"),
    **{name: NEEDED[name] for name in ("sequence", "global_batch", "micro_batch")},
}
"""What suffices for models of the catalog. Beside `layers`, `model` is only a label."""
_SHAPE: Columns = {
    "vocabulary": ("vocab_size",),
    "feed_forward": ("ffn_hidden_size", "intermediate_size"),
    "key_value_heads": ("num_query_groups", "num_key_value_heads"),
    "head_size": ("head_dim", "kv_channels"),
    "experts": ("num_experts",),
    "experts_per_token": ("top_k", "moe_router_topk", "num_experts_per_tok"),
    "expert_feed_forward": ("moe_ffn_hidden_size", "moe_intermediate_size"),
    "shared_feed_forward": ("moe_shared_expert_intermediate_size",),
    "query_rank": ("q_lora_rank",),
    "key_value_rank": ("kv_lora_rank",),
    "rope_size": ("qk_rope_head_dim",),
    "value_size": ("v_head_dim",),
    "window": ("sliding_window",),
    "full_attention_every": (),
    "prediction_layers": ("mtp_num_layers",),
}
_DEGREES: Columns = {
    "interleave": ("vpp",),
    "context": ("cp", "context_parallelism", "context_parallel_size"),
    "expert": ("ep", "expert_parallelism", "expert_model_parallel_size"),
    "expert_tensor": ("etp", "expert_tensor_parallel_size"),
    "shard_group": (),
}
_COUNTS: Columns = {
    **NEEDED,
    **_SHAPE,
    **_DEGREES,
    "gpus": NEEDED_WITH_NAME["gpus"],
    "gpus_per_node": (),
    "loss_chunks": (),
}
_ZERO_MEANS_NONE = set(_SHAPE) - {"vocabulary", "feed_forward", "key_value_heads", "head_size"}
_TIMES = {"iteration_time_s": 1.0, "iteration_time_ms": 1e-3}
_BYTES = ("parameter_bytes", "gradient_bytes", "optimizer_bytes")
_THROUGHPUT = "tokens_per_second_per_gpu"
_FIGURES = (*_TIMES, _THROUGHPUT, *_BYTES, "nic_gbps", "memory_gib")
_KERNELS = ("flash_attention", "sequence_parallel")
_OVERLAPS = ("overlap_gradients", "overlap_tensor", "overlap_experts")
EXPORT_FLAGS = ("as_exported", "outer_sharding", "native_loss")
"""On for new plans, but not for every measured run."""
_FLAGS = (*_KERNELS, *_OVERLAPS, *EXPORT_FLAGS, "gated", "tied", "sharded_optimizer", "offload")
_SOFTWARE = ("framework", "precision", "dispatcher", "cuda_graphs")
_WORDS = (*_SOFTWARE, "sharding", "recompute", "memory_kind")
_LISTS = ("dense_layers", "recompute_modules")
_COLUMNS: Columns = {
    **_COUNTS,
    **dict.fromkeys((*_FIGURES, *_FLAGS, *_WORDS, *_LISTS, "group"), ()),
    "gpu": ("gpu_type",),
    "precision": ("dtype",),
}
_COLUMN_OF = {"bandwidth": "nic_gbps", "sharded_optimizer": "sharding"}
"""The columns that replace an option of another name."""
_IMPLIED_BY = {"vocabulary": "model", "gated": "model", "gradient_bytes": "master_weights"}
"""The options whose default does not apply in a table that can have another column."""
_EMPTY = {
    **dict.fromkeys((*_ZERO_MEANS_NONE, *_LISTS), "none"),
    **dict.fromkeys(("overlap_experts", "offload"), "0"),
    **dict.fromkeys(("interleave", "context", "expert", "expert_tensor"), "1"),
    **dict.fromkeys(("head_size", "gpus", "shard_group", "group"), "what the other cells imply"),
    **dict.fromkeys(("dispatcher", "cuda_graphs", "loss_chunks"), "the default of `training`"),
    **dict.fromkeys(("memory_gib", "memory_kind", _THROUGHPUT), "not measured"),
    **fine_tuning.EMPTY,
}
"""What an empty cell means. In any other column a default would change the fit unnoticed."""
_FILL = "Fill in every row, also below merged cells, or give the column's option if it has one."
_SIGNS_OF_TODAY = {"framework", "sharding", "precision", "context", "expert"}
"""A table with one of these columns describes software that has both `_KERNELS`."""
MOST_STAGES = 512
_TRUTH = {"1": True, "true": True, "yes": True, "0": False, "false": False, "no": False}
_CHOICES: Mapping[str, Mapping[str, object]] = {
    "offload": _TRUTH
    | {"none": False, "activations": True}
    | {x: x for x in ("optimizer", "state")},
    "outcome": {"ran": True, "failed": False},
}


class Runs(NamedTuple):
    """A table that was read."""

    runs: list["Measurement"]
    cells: list[dict[str, str]]
    """Of each run, by column."""
    notes: list[str]
    """What was assumed."""


class _RowError(Exception):
    """A message and a fix for one row."""


def read_runs(source: Path, options: Options, *, keep_untimed: bool = False) -> Runs:
    """Return the runs of a file; raises `InputError` with the line of each that cannot be.

    With `keep_untimed`, runs that failed or have no throughput are returned too, with NaN seconds.
    """
    file = Source(source)
    known, needed = _columns_of(file)
    table = _table(file, options, known, needed)
    defaults = _defaults(options, table.columns)
    for name, implied_by in _IMPLIED_BY.items():
        if implied_by in known and name not in options:
            del defaults[name]
    found = Runs([], [], _notes(table.columns, options, defaults))
    # Headings are matched without case, but `GBps` is eight times `Gbps`.
    is_in_bytes = any(fold(cell) == "nicgbps" and "Bp" in cell for cell in table.header.cells)
    defaults["nic_unit"] = "GB/s" if is_in_bytes else "Gbit/s"
    for each in found.notes:
        note(each)
    spellings: dict[str, str] = {}
    left_out = []
    for line, cells in table.records():
        try:
            row = defaults | _values({x: cell for x, cell in cells.items() if x in known})
            row["gpu"] = spellings.setdefault(_catalog_name(row["gpu"]), row["gpu"])
            is_timed = row.get("outcome", True) and _given(row, *_TIMES, _THROUGHPUT)
            if not (is_timed or keep_untimed) or not fine_tuning.is_modelled(row):
                left_out.append(line)
                continue
            found.runs.append(_run(_with_degrees(row)))
            found.cells.append(cells)
        except _RowError as error:
            file.add_error("import-syntax", *error.args, line=line)
    file.stop_if_faulty()
    if left_out:
        note(
            "Left out, as the run failed, has no time, offloads its weights or updates them in "
            f"the backward pass: {in_lines(left_out)}."
        )
    if not found.runs:
        fix = f"Give them in a column `iteration_time_s`, `iteration_time_ms` or `{_THROUGHPUT}`."
        file.stop("import-syntax", "there are no measured times", fix)
    return found


def _table(file: Source, options: Options, known: Columns, needed: Columns) -> Table:
    """Return the table, and name the options and columns that others override."""
    given = {x: quote(options.text(x, "")) for x in _defaults(options, ()) if x in options}
    empty = _EMPTY | given | {_COLUMN_OF.get(name, name): text for name, text in given.items()}
    empty = {name: text for name, text in empty.items() if name in known and name not in needed}
    numbers = [name for name in (*_COUNTS, *_FIGURES) if name in known]
    table = file.table(known, needed=needed, numbers=numbers, empty=empty, empty_fix=_FILL)
    if overridden := [x for x in given if {x, _COLUMN_OF.get(x)}.intersection(table.columns)]:
        note(f"The columns take precedence over these options: {choices(overridden)}.")
    for first, second in (tuple(_TIMES), ("sharding", "sharded_optimizer")):
        if first in table.columns and second in table.columns:
            note(f"Columns not used: `{second}`, as there is `{first}`.")
    return table


def _columns_of(file: Source) -> tuple[Columns, Columns]:
    """Return the columns that are read from a file, and those of them that it must have."""
    headings = {fold(cell) for cell in re.split(r"[,;|\t\n]", file.text)}
    plain = dict(_COLUMNS)
    if headings.intersection(map(fold, _TIMES)):
        del plain[_THROUGHPUT]
    every = {**plain, **fine_tuning.COLUMNS}
    if "model" in headings and headings.isdisjoint(map(fold, ("layers", *NEEDED["layers"]))):
        return {**every, **NEEDED_WITH_NAME}, NEEDED_WITH_NAME
    with contextlib.suppress(TableError):  # `Source.table` reports it.
        if fine_tuning.describes_fine_tuning(read_table(file.text, every, needed=NEEDED)):
            return every, NEEDED
    return plain, NEEDED


def _catalog_name(gpu: str) -> str:
    """Return one name for `h100` and `H100-80G`; an unknown one is refused with its row."""
    from planner.models.descriptions import names
    from planner.models.descriptions.hardware import catalog

    found = names.matches(gpu, catalog("gpus"))
    return found[0] if len(found) == 1 else gpu


def _defaults(options: Options, columns: tuple[str, ...]) -> dict[str, Any]:
    """Return what holds where no column says it."""
    is_of_today = not _SIGNS_OF_TODAY.isdisjoint(columns)
    return {
        "gpu": options.text("gpu", "A100-80G"),
        "gpus_per_node": options.whole("gpus_per_node", 8, least=1, most=1024),
        "bandwidth": options.quantity("bandwidth", LINK_RATE, "800 Gbit/s"),
        "recompute": options.choice("recompute", ("none", "selective", "full"), "full"),
        "vocabulary": options.whole("vocabulary", 51200, least=1, most=10**7),
        "gradient_bytes": options.positive("gradient_bytes", 2),
        **{name: options.flag(name) if name in options else is_of_today for name in _KERNELS},
        **{x: options.flag(x) for x in ("sharded_optimizer", "overlap_gradients", "gated")},
    }


def _notes(columns: tuple[str, ...], options: Options, defaults: Mapping[str, Any]) -> list[str]:
    shown = {**defaults, "bandwidth": f"{defaults['bandwidth'] * 8e-9:g} Gbit/s"}
    assumed = [
        f"{name}={str(value).lower() if isinstance(value, bool) else value}"
        for name, value in shown.items()
        if name not in options and name not in columns and _COLUMN_OF.get(name) not in columns
    ]
    return [f"Assumed, as no column or option gives it: {', '.join(assumed)}."] * bool(assumed)


def _values(cells: Mapping[str, str]) -> dict[str, Any]:
    """Return the cells that say something."""
    row = {}
    for name, cell in cells.items():
        is_absent = not cell or (
            name in (*_ZERO_MEANS_NONE, "adapter_rank") and whole_cell(cell) == 0
        )
        if not is_absent:
            row[name] = _value(name, cell)
    return row


def _value(name: str, cell: str) -> Any:
    value: Any = cell
    fix = "Write a plain number above zero; leave out runs that failed."
    if name in (*_WORDS, *fine_tuning.WORDS):
        value = fine_tuning.SYNONYMS.get(cell.lower(), cell.lower())
    elif name in (*_COUNTS, "adapter_rank"):
        value = whole_cell(cell) or None
    elif name in _FIGURES:
        is_number = re.fullmatch(r"\d{0,15}\.?\d{1,20}([eE][+-]?0?\d)?", cell)
        value = (float(cell) or None) if is_number else None
    elif name in (*_FLAGS, *fine_tuning.FLAGS, *_CHOICES):
        value = _CHOICES.get(name, _TRUTH).get(re.sub(r"\.0+$", "", cell.lower()))
        fix = (
            f"Write one of {choices(_CHOICES[name], 10)}." if name in _CHOICES else "Write 1 or 0."
        )
    elif name in ("recompute_modules", "adapter_targets"):
        value = [word.removesuffix("_proj") for word in re.findall(r"\w+", cell.lower())]
    elif name == "dense_layers":
        indices = [whole_cell(word) for word in re.split(r"[\s,]+", cell.strip("[] "))]
        value = None if None in indices else indices
        fix = "Write the layer indices, counted from 0 and separated by spaces."
    if value is None:
        raise _RowError(f"`{name}` is {quote(cell)}", fix)
    return value


def _given(row: Mapping[str, Any], *names: str) -> dict[str, Any]:
    return {name: row[name] for name in names if name in row}


def _with_degrees(row: Mapping[str, Any]) -> dict[str, Any]:
    """Return a row in which data parallelism takes the GPUs that the given degrees leave."""
    per_replica = math.prod(_given(row, "tensor", "context", "pipeline").values())
    return {"tensor": 1, "pipeline": 1, "data": max(row.get("gpus", 1) // per_replica, 1), **row}


def _run(row: Mapping[str, Any]) -> "Measurement":
    from planner.models.heterogeneous_training import evaluate
    from planner.solvers.heterogeneous_training.calibration.measurement import Measurement

    gpus = row["tensor"] * row.get("context", 1) * row["pipeline"] * row["data"]
    if row.get("gpus", gpus) != gpus:
        message = f"tensor x context x pipeline x data is {gpus}, but `gpus` is {row['gpus']}"
        raise _RowError(
            message, "Correct the degrees; expert parallelism does not multiply the number of GPUs."
        )
    if "memory_gib" in row and row.get("memory_kind") not in ("allocated", "reserved"):
        message = "`memory_gib` needs a `memory_kind`"
        raise _RowError(message, "Write `allocated` or `reserved`, as PyTorch reports them.")
    instance = _instance(row, gpus)
    plan = _plan(row, instance)
    # A run that ran is evidence, whatever is predicted for its memory or known of its framework.
    evaluation = evaluate(instance, plan)
    if evaluation.objective.value is None:
        raise _RowError(evaluation.violations[0].where, "Correct the row, or the options.")
    has_memory = "memory_gib" in row and row.get("offload") is not True
    from_throughput = row["global_batch"] * row["sequence"] / gpus / row.get(_THROUGHPUT, math.nan)
    seconds = next((row[x] * unit for x, unit in _TIMES.items() if x in row), from_throughput)
    return Measurement(
        instance,
        plan,
        seconds,
        group=row.get("group") or str(instance.model),
        memory=row["memory_gib"] * 2**30 if has_memory else None,
        is_reserved=row.get("memory_kind") == "reserved",
    )


def _instance(row: Mapping[str, Any], gpus: int) -> "Instance":
    from planner.loading.load import load_instance
    from planner.models.heterogeneous_training import Instance

    width = row["gpus_per_node"]
    nic = {"bandwidth": f"{row['bandwidth']} B/s"}
    if "nic_gbps" in row:
        nic = {"count": width, "bandwidth": f"{row['nic_gbps']} {row['nic_unit']}"}
    sharding = row.get("sharding") or ("optimizer" if row["sharded_optimizer"] else "none")
    # The published runs of TorchTitan are older than its chunked loss and its present `selective`.
    as_exported = row.get("as_exported", row.get("framework") != "torchtitan")
    values = {
        "problem": "heterogeneous_training",
        "schema_version": 1,
        "name": "measured",
        "clusters": [
            {
                "name": "measured",
                "nodes": math.ceil(gpus / width),
                "gpus_per_node": width,
                "gpu": row["gpu"],
                "nics": [{"fabric": "ib", "protocol": "ib", **nic}],
            }
        ],
        "model": _given(
            row, "layers", "hidden", "heads", "sequence", *_SHAPE, "gated", "tied", "dense_layers"
        )
        | {"architecture": row.get("model")},
        "training": _given(
            row,
            "global_batch",
            *_BYTES,
            *_KERNELS,
            *_OVERLAPS,
            *_SOFTWARE,
            "recompute_modules",
            "loss_chunks",
        )
        | fine_tuning.recipe(row)
        | {name: row.get(name, False) for name in EXPORT_FLAGS}
        | {"as_exported": as_exported},
        "limits": {"reserved": False},  # A run that ran needs no safety margin.
        "search": {
            "sharding": sharding,
            "interleave": 1,
            **_given(row, "tensor", "pipeline", "data", "micro_batch", "recompute", *_DEGREES),
        },
    }
    try:
        instance = load_instance(values)
    except InputError as error:
        first = error.findings[0]
        path = first.path.replace("adapter.", "adapter_").removesuffix(".architecture")
        column = path.rpartition(".")[2]
        raise _RowError(f"`{column}`: {first.message}", first.fix) from None
    assert isinstance(instance, Instance)
    return instance


def _plan(row: Mapping[str, Any], instance: "Instance") -> "PipelinePlan":
    """Return the plan of a row, which does not say how its layers are divided."""
    from planner.models.heterogeneous_training.input.pipeline_plan import Host, PipelinePlan, Stage

    count = row["pipeline"]
    chunks = row.get("interleave", 1)
    if why := instance.view.indivisible(row["data"], row["micro_batch"], chunks, count):
        raise _RowError(why, "Correct the row.")
    if count > MOST_STAGES:
        raise _RowError(f"`pipeline` is {count}, more than {MOST_STAGES}", "Correct the row.")
    total = instance.view.layers
    layers = [(total + count - 1 - at) // count for at in range(count)]
    if total == count * chunks - 2:  # The embedding and the loss are chunks of their own.
        layers = [chunks - 1, *[chunks] * (count - 2), chunks - 1]
    if row.get("framework") == "nanotron" and chunks == 1:
        layers = _balanced(instance.view.transformer, count)
    hosts = (Host(cluster="measured"),)
    assert instance.search.sharding is not None
    return PipelinePlan(
        stages=tuple(
            Stage(hosts=hosts, layers=each, tensor=row["tensor"], recompute=row["recompute"])
            for each in layers
        ),
        sharding=instance.search.sharding[0],
        **_given(row, "data", "micro_batch", *_DEGREES),
    )


def _balanced(model: "Transformer", count: int) -> list[int]:
    """Return the layers of each stage as nanotron's `build_model` divides them.

    A stage takes layers until their cost exceeds its share, with the output layer at the end. A
    stage of a plan has a layer, so where nanotron leaves one empty it gets one from the largest.
    """
    layer = 4 * model.hidden + 3 * model.effective_feed_forward
    total = model.layers * layer + model.vocabulary
    layers = [0] * count
    stage = 0
    for placed in range(1, model.layers + 1):
        layers[stage] += 1
        stage += placed * layer * count > total * (stage + 1)
    while 0 in layers:
        layers[layers.index(max(layers))] -= 1
        layers[layers.index(0)] = 1
    return layers
