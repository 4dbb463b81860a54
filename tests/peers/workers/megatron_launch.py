"""Reports what Megatron makes of each command: its settings, its groups and its model."""

import json

import torch
from megatron.core import parallel_state
from megatron.core.distributed.fsdp import mcore_adapter_v1
from megatron.core.transformer.dot_product_attention import DotProductAttention
from megatron.core.transformer.enums import LayerType
from megatron_setup import join, validated, with_plain_layers
from reports import report_each

# The plain core has no weights, and does not take the two widths of latent attention.
DotProductAttention.__init__ = lambda self, *arguments, **options: torch.nn.Module.__init__(self)

# What does not change the weights of a model, and needs Transformer Engine or a GPU.
WEIGHTS_ONLY = {
    "tensor_model_parallel_size": 1,
    "tensor_parallel_num_weight_shards": 1,
    "tensor_parallel_num_sequence_shards": 1,
    "expert_tensor_parallel_size": 1,
    "expert_tensor_parallel_num_weight_shards": 1,
    "context_parallel_size": 1,
    "sequence_parallel": False,
    "tp_comm_overlap": False,
    "overlap_moe_expert_parallel_comm": False,
    "use_transformer_engine_op_fuser": False,
    "moe_expert_rank_capacity_factor": None,
    "moe_paged_stash": False,
    "recompute_granularity": None,
    "recompute_method": None,
    "recompute_num_layers": None,
    "cuda_graph_impl": "none",
    "cuda_graph_modules": [],
    "fp8": None,
    "fp8_param_gather": False,
    "fp4": None,
    "fp4_param_gather": False,
    "rope_type": "rope",
    "perform_initialization": False,
}


def groups_of(args, config):
    """Return the ranks of all groups, by the name under which NCCL's options are looked up."""
    groups = {}
    create_group = parallel_state.create_group
    get_nccl_options = parallel_state.get_nccl_options

    def record(ranks=None, *, pg_options=None, **options):
        groups.setdefault(str(pg_options), []).append(list(ranks))
        return create_group(ranks, **options)

    parallel_state.create_group = record
    parallel_state.get_nccl_options = lambda name, settings: name
    copies = args.num_distributed_optimizer_instances
    own = join(0, args.world_size, config, num_distributed_optimizer_instances=copies)
    parallel_state.create_group = create_group
    parallel_state.get_nccl_options = get_nccl_options
    if args.use_megatron_fsdp and copies > 1:
        mcore_adapter_v1._get_hsdp_tp_mesh(own.inter_dist_opt, own.intra_dp_cp, own.tp)
    elif args.use_megatron_fsdp:
        mcore_adapter_v1._get_dp_tp_mesh(own.dp_cp, own.tp)
    return groups


def built_chunks(args):
    """Return the layers and the parameters of each chunk, in the order of the model."""
    # One expert per rank keeps the model small.
    expert = args.num_experts or 1
    model = with_plain_layers(args, expert_model_parallel_size=expert, **WEIGHTS_ONLY)
    if model.position_embedding_type == "yarn":
        model.position_embedding_type = "rope"  # YaRN has no weights, and fills a table on the GPU.
    stages = args.pipeline_model_parallel_size
    turns = args.virtual_pipeline_model_parallel_size
    chunks = {}
    for stage in range(stages):
        groups = join(stage * expert, stages * expert, model.transformer)
        for turn in range(turns) if turns else [None]:
            with torch.device("meta"):
                chunk = model.get_builder_cls()(model).build_model(groups, vp_stage=turn)
            parameters = sum(
                weight.numel() * (expert if ".experts." in name else 1)
                for name, weight in chunk.named_parameters()
                # A last stage has a copy of the embedding if that is tied, or for predictions.
                if not getattr(weight, "shared", False) and not name.startswith("mtp.")
            )
            chunks[(turn or 0) * stages + stage] = len(chunk.decoder.layers), parameters
    return [chunks[number] for number in sorted(chunks)]


def chunk_layers(args, config):
    if args.hybrid_layer_pattern:
        return [len(letters) for letters in args.hybrid_layer_pattern.split("|")]
    if config.pipeline_model_parallel_layout is None:
        return [config.num_layers]
    turns = zip(*config.pipeline_model_parallel_layout.layout, strict=True)
    return [chunk.count(LayerType.decoder) for turn in turns for chunk in turn]


def report(path):
    args, container = validated(json.loads(path.read_text(encoding="utf-8")))
    config = container.model.transformer
    # Mamba-2, Gated DeltaNet and sparse attention have no layers of plain PyTorch.
    can_build = not (args.hybrid_layer_pattern or args.experimental_attention_variant)
    return {
        "args": {
            name: x if isinstance(x, int | list) else str(x)
            for name, x in vars(args).items()
            if not isinstance(x, list) or all(isinstance(y, int | str) for y in x)
        },
        "chunks": chunk_layers(args, config),
        "groups": groups_of(args, config),
        "built": built_chunks(args) if can_build else None,
    }


report_each(report)
