"""The FSDP2 export, run against a mock of torch that records its calls."""

import ast
import sys
from types import ModuleType, SimpleNamespace

import numpy as np
import pytest

from planner.models.base.errors import CapabilityError
from planner.models.hierarchical_sharding.evaluation.groups import (
    group_labels,
    rank_coordinates,
    rank_lists,
)
from planner.models.hierarchical_sharding.plan import MixedPlan, Share

N, NODE, ONE = (2, 2), (2, 1), (1, 1)


class Ranks:
    """Stands for a tensor of ranks."""

    def __init__(self, array):
        self.array = array

    def reshape(self, shape):
        return Ranks(self.array.reshape(shape))

    def permute(self, axes):
        return Ranks(self.array.transpose(axes))


class Mesh:
    """Stands for a device mesh; a slice keeps what it leaves out as leading axes."""

    def __init__(self, device, ranks, *, mesh_dim_names):
        self.device, self.names = device, tuple(mesh_dim_names)
        self.ranks = ranks.array if isinstance(ranks, Ranks) else ranks
        assert self.ranks.ndim == len(self.names)

    def __getitem__(self, names):
        assert self.names[-len(names) :] == tuple(names)
        found = Mesh(self.device, self.ranks, mesh_dim_names=self.names)
        found.names = tuple(names)
        return found


class Module:
    """Stands for a module that is built in bfloat16."""

    dtype = "bf16"

    def float(self):
        self.dtype = "fp32"

    def forward(self, value):
        return value


def make_mesh(device, shape, *, mesh_dim_names):
    """Number the ranks row by row, as PyTorch does."""
    ranks = np.arange(int(np.prod(shape))).reshape(shape)
    return Mesh(device, ranks, mesh_dim_names=mesh_dim_names)


@pytest.fixture
def run(monkeypatch):
    """Return a function that executes a file and returns its names and the recorded calls."""

    def execute(text):
        ast.parse(text)
        calls, policies = [], []

        def fully_shard(module, *, mesh, reshard_after_forward, mp_policy, shard_placement_fn=None):
            shards = mesh.ranks.shape[-1]
            if not isinstance(reshard_after_forward, bool):
                # What PyTorch requires: a divisor, neither 1 nor the whole group.
                assert shards % reshard_after_forward == 0
                assert 1 < reshard_after_forward < shards
            calls.append((module, mesh, reshard_after_forward))
            policies.append(mp_policy)

        contents = {
            "torch": {
                "arange": lambda end: Ranks(np.arange(end)),
                "autocast": lambda *given: lambda forward: ("autocast", *given),
                "bfloat16": "bf16",
                "float32": "fp32",
            },
            "torch.distributed": {},
            "torch.distributed.device_mesh": {
                "init_device_mesh": make_mesh,
                "DeviceMesh": Mesh,
            },
            "torch.distributed.fsdp": {
                "MixedPrecisionPolicy": lambda **given: given,
                "fully_shard": fully_shard,
            },
            "torch.distributed.tensor": {"Shard": lambda dim: dim},
            "torch.utils": {},
            "torch.utils.checkpoint": {
                "checkpoint": lambda forward, *given, use_reentrant: ("recomputed", forward(*given))
            },
            "torch.nn": {},
            "torch.nn.parallel": {"DistributedDataParallel": lambda model: ("ddp", model)},
        }
        for name, values in contents.items():
            module = ModuleType(name)
            vars(module).update(values)
            monkeypatch.setitem(sys.modules, name, module)
        names = {}
        exec(compile(text, "fsdp2.py", "exec"), names)
        public = {k: v for k, v in names.items() if k[0] != "_"}
        return SimpleNamespace(**public, policies=policies), calls

    return execute


@pytest.mark.parametrize(
    ("vectors", "keep", "shape", "reshard"),
    [
        ((N, N, N, N), False, (4,), True),
        ((N, N, N, N), True, (4,), False),
        ((N, NODE, N, N), False, (4,), 2),
        ((NODE, NODE, NODE, NODE), False, (2, 2), True),
        ((N, ONE, N, N), False, (4,), False),
    ],
)
def test_standard_plans_export_the_expected_mesh_and_reshard_after_forward(
    export, machine, uniform, run, vectors, keep, shape, reshard
):
    instance = machine(training={"microbatches": 3})
    script, calls = run(export("fsdp2", instance, uniform(*vectors, keep=keep)))
    assert script.shard("model", {"block": ["a", "b"]}) == "model"
    assert [call[0] for call in calls] == ["a", "b", "model"]
    for _, mesh, found in calls:
        assert mesh.ranks.shape == shape
        assert mesh.names == ("replicate", "shard")[-len(shape) :]
        assert found is reshard or found == reshard
    assert script.MICROBATCHES == 3


@pytest.mark.parametrize(
    ("shape", "reshard", "dimension"),
    [
        ((8, 8, 8), True, 0),
        ((2, 8, 8), False, 1),
        ((2, 6, 8), True, 2),
        ((2, 6, 6), True, 0),
        ((2, 8), True, 0),
        ((2, 8, 8), 2, 0),
    ],
)
def test_stacked_experts_are_cut_where_four_shards_divide_them(
    export, machine, uniform, run, shape, reshard, dimension
):
    script, _ = run(export("fsdp2", machine(), uniform(N, N, N, N)))
    placement = script.without_padding({"mesh": (1, 4), "reshard": reshard})
    assert placement(SimpleNamespace(shape=shape, dim=lambda: len(shape))) == dimension


@pytest.mark.parametrize(
    "vector", [(2, 1, 1), (4, 3, 1), (1, 3, 1), (2, 3, 4), (1, 1, 2), (2, 1, 4)]
)
def test_mesh_rows_are_the_process_groups_of_the_evaluator(export, machine, uniform, run, vector):
    instance = machine(((4, 100), (3, 50), (4, 20)))
    script, calls = run(export("fsdp2", instance, uniform(*[vector] * 4)))
    script.shard("model", {})
    view = instance.view
    where = rank_coordinates(view.machine.fanout, view.layers[0].experts)
    expected = rank_lists(group_labels(where, (1, 1, 1), vector))
    ranks = calls[0][1].ranks
    found = sorted(map(sorted, ranks.tolist() if ranks.ndim == 2 else [ranks.tolist()]))
    assert found == sorted(map(sorted, expected.tolist()))


@pytest.mark.parametrize(
    ("vector", "copy"), [((2, 3, 4), (2, 3, 1)), ((4, 3, 2), (4, 1, 1)), ((1, 3, 4), (1, 3, 2))]
)
def test_secondary_copies_are_on_consecutive_ranks_of_the_shard_dimension(
    export, machine, uniform, run, vector, copy
):
    instance = machine(((4, 100), (3, 50), (4, 20)))
    script, calls = run(export("fsdp2", instance, uniform(vector, copy, vector, vector)))
    script.shard("model", {})
    _, mesh, size = calls[0]
    where = rank_coordinates(instance.view.machine.fanout, instance.view.layers[0].experts)
    expected = rank_lists(group_labels(where, (1, 1, 1), copy))
    assert sorted(map(sorted, mesh.ranks.reshape(-1, size).tolist())) == sorted(
        map(sorted, expected.tolist())
    )


def test_a_replicated_model_uses_ddp_and_reduces_after_the_last_micro_batch(
    export, machine, uniform, run
):
    script, _ = run(export("fsdp2", machine(), uniform(ONE, ONE, ONE, ONE)))
    assert script.shard("model", {}) == ("ddp", "model")
    model = SimpleNamespace()
    script.set_last_microbatch(model, False)
    assert model.require_backward_grad_sync is False


@pytest.mark.parametrize(
    ("widths", "gathered", "reduced"),
    [((2, 2), "bf16", "bf16"), ((2, 4), "bf16", "fp32"), ((4, 4), "fp32", "fp32")],
)
def test_gather_and_reduce_dtypes_are_those_of_the_plan(
    export, machine, uniform, run, widths, gathered, reduced
):
    model = {"parameters": 1e9, "unit_parameters": 0}
    model |= {"parameter_bytes": widths[0], "gradient_bytes": widths[1]}
    script, _ = run(export("fsdp2", machine(model=model), uniform(N, N, N, N)))
    sharded = script.shard(Module(), {"block": ["a"]})
    assert script.policies == [{"param_dtype": gathered, "reduce_dtype": reduced}] * 2
    assert sharded.dtype == reduced
    script, _ = run(export("fsdp2", machine(model=model), uniform(ONE, ONE, ONE, ONE)))
    _, replicated = script.shard(Module(), {})
    assert replicated.dtype == reduced
    assert (replicated.forward == ("autocast", "cuda", "bf16")) == (gathered != reduced)


@pytest.mark.parametrize("vector", [N, ONE])
@pytest.mark.parametrize(
    ("way", "is_applied", "is_warned"),
    [("full", True, False), ("selective", True, True), ("none", False, False)],
)
def test_any_recomputation_wraps_the_layers_and_a_partial_one_is_warned_of(
    export, machine, uniform, run, caplog, vector, way, is_applied, is_warned
):
    ways = [("none", 1), ("selective", 0.5), ("full", 0.1)]
    batch = {"sequences": 6, "activations": "1 GB", "forward": "1 s", "backward": "2 s"}
    batch["recomputation"] = [{"name": x, "activations": y, "forward": 1 - y} for x, y in ways]
    instance = machine(training={"batch": batch})
    schedule = [each.name for each in instance.view.schedules].index(f"2x3-{way}")
    plan = uniform(*[vector] * 4).model_copy(update={"schedule": schedule})
    script, _ = run(export("fsdp2", instance, plan))
    layer, experts, embedding = Module(), Module(), Module()
    script.shard(Module(), {"layer": [layer], "experts": [experts], "embedding": [embedding]})
    assert (script.MICROBATCHES, script.MICROBATCH_SIZE) == (2, 3)
    assert layer.forward(7) == (("recomputed", 7) if is_applied else 7)
    assert experts.forward(7) == embedding.forward(7) == 7
    assert ("activation checkpointing" in caplog.text) == is_warned


@pytest.mark.parametrize("format", ["fsdp2", "deepspeed", "megatron-fsdp"])
@pytest.mark.parametrize(
    ("widths", "field"),
    [((4, 2), "gradient_bytes: 4"), ((1, 2), "parameter_bytes"), ((2, 3), "gradient_bytes")],
)
def test_unsupported_byte_widths_are_refused(export, machine, uniform, format, widths, field):
    model = {"parameters": 1e9, "unit_parameters": 0}
    model |= {"parameter_bytes": widths[0], "gradient_bytes": widths[1]}
    with pytest.raises(CapabilityError, match=field):
        export(format, machine(model=model), uniform(N, N, N, N))


def test_replicas_are_all_reduced_only_after_the_last_micro_batch(export, machine, uniform, run):
    script, _ = run(export("fsdp2", machine(), uniform(*[NODE] * 4)))
    told = []
    script.set_last_microbatch(SimpleNamespace(set_requires_all_reduce=told.append), True)
    assert told == [True]


def test_mixed_plans_shard_layer_by_layer(export, machine, uniform, run):
    classes = [{"name": "block", "count": 3, "parameters": 1e8}]
    instance = machine(model={"classes": classes}, policy={"mixed": True})
    shares = tuple(
        Share(layer="block", count=count, sharding=uniform(*[v] * 4).sharding)
        for count, v in ((1, NODE), (2, N))
    )
    script, calls = run(export("fsdp2", instance, MixedPlan(shares=shares)))
    script.shard("model", {"block": ["a", "b", "c"]})
    found = [(module, mesh.ranks.shape) for module, mesh, _ in calls]
    assert found == [("a", (2, 2)), ("b", (4,)), ("c", (4,)), ("model", (2, 2))]


@pytest.mark.parametrize("is_tied", [False, True])
@pytest.mark.parametrize("is_listed", [False, True])
def test_embeddings_are_wrapped_separately_unless_tied(
    export, machine, uniform, run, is_tied, is_listed
):
    classes = [{"name": name, "parameters": 1e8} for name in ("block", "embedding")]
    instance = machine(model={"classes": classes}, policy={"mixed": True})
    shares = tuple(
        Share(layer=name, count=1, sharding=uniform(*[v] * 4).sharding)
        for name, v in (("block", NODE), ("embedding", N))
    )
    script, calls = run(export("fsdp2", instance, MixedPlan(shares=shares)))
    first = SimpleNamespace(weight=["first"])
    last = SimpleNamespace(weight=first.weight if is_tied else ["last"])
    model = SimpleNamespace(get_input_embeddings=lambda: first, get_output_embeddings=lambda: last)
    listed = {"embedding": [first, last]} if is_listed else {}
    root = script.shard("model" if is_listed else model, {"block": ["a"], **listed})
    wrapped = [root] if is_tied else [first, last, root]
    assert [(x, mesh.ranks.shape) for x, mesh, _ in calls[1:]] == [(x, (4,)) for x in wrapped]


@pytest.mark.parametrize(
    ("experts", "vector"), [(2, (2, 3)), (2, (1, 3)), (4, (1, 3)), (4, (1, 1)), (12, (1, 1))]
)
def test_experts_have_meshes_of_their_own(export, machine, uniform, run, experts, vector):
    """Only devices with the same experts share them; dense layers are sharded over all."""
    classes = [
        {"name": "dense", "count": 1, "parameters": 1e8},
        {"name": "experts", "count": 1, "parameters": 12e8, "expert_parallel": experts},
    ]
    instance = machine(((4, 100), (3, 20)), model={"classes": classes}, policy={"mixed": True})
    shares = tuple(
        Share(layer=name, count=1, sharding=uniform(*[v] * 4).sharding)
        for name, v in (("dense", (4, 3)), ("experts", vector))
    )
    script, calls = run(export("fsdp2", instance, MixedPlan(shares=shares)))
    script.shard("model", {"dense": ["d"], "experts": ["e"]})
    (_, mesh, _) = calls[1]
    layer = instance.view.layers[1]
    expected = rank_lists(
        group_labels(rank_coordinates(instance.view.machine.fanout, layer.experts), (1, 1), vector)
    )
    assert mesh.names == ("replicate", "shard")
    found = sorted(map(sorted, mesh.ranks.reshape(-1, mesh.ranks.shape[-1]).tolist()))
    assert found == sorted(map(sorted, expected.tolist()))


def test_the_export_of_a_nearest_supported_plan_is_marked_as_such(export, machine, uniform, run):
    instance = machine(limits={"memory": "5 GB"}, training={"microbatches": 4})
    with pytest.raises(CapabilityError, match="nearest plan it can run"):
        export("fsdp2", instance, uniform(NODE, NODE, NODE, N))
    text = export("fsdp2", instance, uniform(NODE, NODE, NODE, N), nearest=True)
    run(text)
    head = ast.get_docstring(ast.parse(text))
    assert "not the plan itself" in head
    assert "0.52 s (+136 %), 5 GB (+0 %)" in head


def test_quotes_and_backslashes_in_a_name_are_escaped(export, machine, uniform, run):
    text = export("fsdp2", machine(name='a"""\\"b'), uniform(N, N, N, N))
    script, _ = run(text)
    assert script.MICROBATCHES == 1


def test_the_device_type_of_the_mesh_can_be_chosen(export, machine, uniform, run):
    script, calls = run(export("fsdp2", machine(), uniform(N, N, N, N), device="xpu"))
    script.shard("model", {})
    assert calls[0][1].device == "xpu"


def test_only_a_sharded_model_is_to_be_built_on_the_meta_device(export, machine, uniform):
    assert "on the meta device" in export("fsdp2", machine(), uniform(N, N, N, N))
    assert "on the meta device" not in export("fsdp2", machine(), uniform(ONE, ONE, ONE, ONE))
