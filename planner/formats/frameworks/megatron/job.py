"""All arguments and variables with which Megatron-LM 0.21 runs a model in a layout."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from planner.formats.frameworks.megatron.entry import PARALLEL_RESIDUAL
from planner.formats.frameworks.megatron.layout import megatron_settings
from planner.formats.frameworks.megatron.model import (
    chunk_settings,
    has_sinks,
    has_window,
    model_obstacles,
    model_settings,
)
from planner.formats.frameworks.obstacles import USUAL_BYTES, Obstacle, other_bytes
from planner.models.descriptions.job import EXPERT_LOADS

if TYPE_CHECKING:
    from planner.models.costs.layout import Layout
    from planner.models.descriptions.transformer import Transformer

VERSION = "Megatron-LM 0.21"

_PRECISIONS: dict[str, dict[str, object]] = {
    "bf16": {},
    "fp8": {"fp8_format": "hybrid", "fp8_recipe": "tensorwise"},
    "mxfp8": {"fp8_format": "e4m3", "fp8_recipe": "mxfp8"},
    "nvfp4": {"fp4_format": "e2m1", "fp4_recipe": "nvfp4"},
}

_FSDP_STRATEGIES = {"gradients": "optim_grads", "parameters": "optim_grads_params"}


def ignores_tensor_overlap(model: "Transformer") -> bool:
    """Return whether Megatron-LM turns `--tp-comm-overlap` off while it builds a model.

    Transformer Engine has no buffers for the projections of latent attention. At the first of them,
    `TELinear` clears the setting in the configuration that all layers share.
    """
    return bool(model.key_value_rank)


def expert_capacity(layout: "Layout") -> float:
    """Return a rank's buffer for routed tokens under full CUDA graphs, over the mean load."""
    return layout.recipe.expert_load or EXPERT_LOADS[0]


@dataclass(frozen=True)
class MegatronJob:
    """A layout that meets Megatron's rules, with its model unless the layers were profiled."""

    layout: "Layout"
    """`sequence_parallel` is off for one tensor rank."""
    chunks: Sequence[int]
    """Layers of each chunk, in the order of the model."""
    model: "Transformer | None" = None
    sequence: int | None = None
    in_fp16: bool = False
    """Whether a GPU lacks bf16."""

    def settings(self) -> dict[str, object]:
        """Return the settings by the names of Megatron's arguments; `True` is a flag."""
        layout, model = self.layout, self.model
        # Megatron-FSDP builds on the distributed optimizer.
        basic = replace(
            layout,
            sharding="optimizer" if self._is_distributed else "none",
            recompute="selective" if self._recomputed_modules else "none",
        ).with_recipe(overlap_gradients=layout.recipe.overlap_gradients or self._is_fsdp)
        if layout.recompute == "full":
            basic = replace(basic, recompute="full")
        settings = megatron_settings(
            basic,
            layers=sum(self.chunks),
            sequence=self.sequence,
            is_untied=model is not None and not model.tied,
            with_precision=True,
        )
        settings |= chunk_settings(model, self.chunks, layout.pipeline)
        settings |= self._precision() | self._fsdp()
        settings["tp_comm_overlap"] = layout.overlaps_tensor
        settings["recompute_modules"] = self._recomputed_modules
        if model and self.sequence:
            settings |= self._context(model, self.sequence) | self._experts(model)
            settings |= self._kernels(model) | self._cuda_graphs(model)
            settings |= model_settings(model, self.sequence, layout.tensor)
        return {name: value for name, value in settings.items() if value}

    def environment(self) -> dict[str, str]:
        """Return the environment: what Megatron-LM checks, and the allocator's setting."""
        # One queue keeps tensor-parallel collectives ahead of the products that hide them. FSDP
        # and the overlap of experts need their streams to run side by side instead.
        needs_queues = self._is_fsdp or self.layout.overlaps_experts
        variables = {"CUDA_DEVICE_MAX_CONNECTIONS": "32" if needs_queues else "1"}
        # Plans fill the allocated memory, which leaves little for fragmentation.
        variables["PYTORCH_CUDA_ALLOC_CONF"] = "expandable_segments:True"
        if self.layout.recipe.cuda_graphs != "none":
            variables["NCCL_GRAPH_REGISTER"] = "0"
        return variables

    def patches(self) -> list[str]:
        """Return the Python source for the parts of the model that no argument builds."""
        settings = self.model and self.model.settings
        return [PARALLEL_RESIDUAL] if settings and settings.parallel_residual else []

    def obstacles(self) -> Iterator[Obstacle]:
        """Yield what the prediction rests on and no argument sets."""
        layout, recipe, model = self.layout, self.layout.recipe, self.model
        if layout.recomputes_operations:
            yield Obstacle("TorchTitan's selective recomputation", ("training.framework=megatron",))
        if recipe.optimizer == "muon" and recipe.precision != "bf16":
            yield Obstacle("Muon with quantised products", ("training.precision=bf16",))
        parameter_widths = (1, 2) if recipe.precision == "fp8" else (2,)
        if (
            recipe.parameter_bytes not in parameter_widths
            or recipe.gradient_bytes not in (2, 4)
            or recipe.optimizer_bytes not in (8, 12)
        ):
            yield Obstacle(other_bytes(*layout.byte_widths), USUAL_BYTES, is_fatal=False)
        elif self._has_narrow_state and not self._is_distributed:
            what = "8-bit parameters or 16-bit moments without a sharded optimizer"
            yield Obstacle(what, ("search.sharding=optimizer",), is_fatal=False)
        if not (model and self.sequence):
            if recipe.cuda_graphs != "none":
                what = "CUDA graphs of profiled layers"
                yield Obstacle(what, advice="add the arguments you profiled with", is_fatal=False)
            return
        yield from model_obstacles(model, self.sequence)
        if layout.overlaps_tensor and ignores_tensor_overlap(model):
            what = "`overlap_tensor` with latent attention"
            yield Obstacle(what, ("training.overlap_tensor=false",))
        if recipe.cuda_graphs == "full" and model.moe_layers and recipe.dispatcher != "hybridep":
            what = "full CUDA graphs of experts without HybridEP"
            yield Obstacle(what, ("training.cuda_graphs=partial",))
        recomputes_predictions = layout.recompute == "full" and (model.prediction_layers or 0) > 1
        if layout.overlaps_experts and (model.blocks or recomputes_predictions):
            what = "`overlap_experts` with `blocks`, or with several recomputed prediction layers"
            yield Obstacle(what, ("training.overlap_experts=false",))

    @property
    def _is_fsdp(self) -> bool:
        return self.layout.sharding in _FSDP_STRATEGIES

    @property
    def _has_narrow_state(self) -> bool:
        recipe = self.layout.recipe
        has_narrow_moments = recipe.optimizer == "adamw" and recipe.optimizer_bytes == 8
        return recipe.parameter_bytes == 1 or has_narrow_moments

    @property
    def _is_distributed(self) -> bool:
        """Whether the distributed optimizer runs; on one replica it only narrows the state."""
        is_narrowed = self._has_narrow_state or self.layout.recipe.precision != "bf16"
        return self.layout.sharding != "none" or (self.layout.replicas == 1 and is_narrowed)

    @property
    def _recomputed_modules(self) -> list[str]:
        """What selective recomputation repeats; Megatron rejects modules that a model lacks."""
        model = self.model
        modules = self.layout.recomputed_modules
        if model is None:
            return list(modules)
        is_present = {
            "mla_up_proj": model.key_value_rank,
            "moe": model.moe_layers,
            "moe_act": model.moe_layers,
        }
        return [module for module in modules if is_present.get(module, True)]

    def _precision(self) -> dict[str, object]:
        recipe = self.layout.recipe
        settings = _PRECISIONS[recipe.precision] | {
            "bf16": True,
            "fp8_param_gather": recipe.precision in ("fp8", "mxfp8") and self._is_distributed,
        }
        if self.in_fp16:  # Unlike `--bf16`, this keeps gradients in 16 bits by default.
            settings |= {"bf16": False, "grad_reduce_in_bf16": False, "fp16": True}
            settings["accumulate_allreduce_grads_in_fp32"] = recipe.gradient_bytes == 4
        if recipe.optimizer == "muon":
            settings["optimizer"] = "muon"
        elif recipe.optimizer_bytes == 8 and recipe.parameter_bytes <= 2 and self._is_distributed:
            settings |= {
                "use_precision_aware_optimizer": True,
                "exp_avg_dtype": "bf16",
                "exp_avg_sq_dtype": "bf16",
            }
        return settings

    def _fsdp(self) -> dict[str, object]:
        layout, recipe = self.layout, self.layout.recipe
        if not self._is_fsdp:
            return {}
        copies = layout.replicas // layout.shards
        return {
            "use_megatron_fsdp": True,
            "data_parallel_sharding_strategy": _FSDP_STRATEGIES[layout.sharding],
            "num_distributed_optimizer_instances": copies > 1 and copies,
            "outer_dp_sharding_strategy": copies > 1 and layout.has_outer_sharding and "optim",
            "megatron_fsdp_main_grads_dtype": "bf16" if recipe.gradient_bytes == 2 else "fp32",
            "ckpt_format": "fsdp_dtensor",
            # The whole model need not fit a GPU before it is sharded.
            "init_model_with_meta_device": True,
        }

    def _context(self, model: "Transformer", sequence: int) -> dict[str, object]:
        if self.layout.context == 1:
            return {}
        if has_sinks(model):
            return {"context_parallel_size": self.layout.context, "cp_comm_type": "a2a"}
        # The ring of Transformer Engine has neither windows nor sparse attention.
        gathered = set(model.window_layers if has_window(model, sequence) else ())
        kinds = [
            "all_gather" if model.index_heads or layer in gathered else "p2p"
            for layer in range(model.layers)
        ]
        is_uniform = len(set(kinds)) == 1 or model.prediction_layers
        return {
            "context_parallel_size": self.layout.context,
            "cp_comm_type": ("all_gather" if "all_gather" in kinds else "p2p")
            if is_uniform
            else kinds,
        }

    def _experts(self, model: "Transformer") -> dict[str, object]:
        layout, recipe = self.layout, self.layout.recipe
        if not model.moe_layers:
            return {}
        # DeepEP rejects a group of one GPU, which has nothing to exchange.
        is_flex = recipe.dispatcher == "hybridep" or (
            recipe.dispatcher == "deepep" and layout.expert_gpus > 1
        )
        return {
            "expert_model_parallel_size": layout.expert,
            "expert_tensor_parallel_size": layout.expert_tensor,  # The default is `tensor`.
            "moe_token_dispatcher_type": "flex" if is_flex else "alltoall",
            "moe_flex_dispatcher_backend": is_flex and recipe.dispatcher,
            "overlap_moe_expert_parallel_comm": bool(layout.overlaps_experts),
            "moe_grouped_gemm": True,
            "moe_permute_fusion": True,
            "moe_router_dtype": "fp32",
        }

    def _kernels(self, model: "Transformer") -> dict[str, object]:
        is_flash = self.layout.recipe.flash_attention
        return {
            "attention_backend": not is_flash and "unfused",
            # The mask has the square of the sequence, and fused attention does not read it.
            "no_create_attention_mask_in_dataloader": is_flash,
            "cross_entropy_loss_fusion": True,
            "cross_entropy_fusion_impl": self.layout.recipe.native_loss is False and "te",
        }

    def _cuda_graphs(self, model: "Transformer") -> dict[str, object]:
        layout = self.layout
        if layout.recipe.cuda_graphs == "none":
            return {}
        if layout.recipe.cuda_graphs == "full":
            has_experts = bool(model.moe_layers)
            return {
                "cuda_graph_impl": "full_iteration",
                "no_check_for_nan_in_loss_and_grad": True,  # The check waits for the GPU.
                "use_transformer_engine_op_fuser": has_experts,
                "moe_expert_rank_capacity_factor": has_experts and expert_capacity(layout),
                "moe_paged_stash": has_experts,
            }
        captures_router = model.moe_layers and "moe" not in self._recomputed_modules
        modules = {
            "attn": True,
            "mamba": model.mamba_layers,
            "mlp": not model.moe_layers,
            "moe_router": captures_router,
            "moe_preprocess": captures_router,
        }
        return {
            "cuda_graph_impl": "transformer_engine",
            "cuda_graph_modules": [name for name, is_captured in modules.items() if is_captured],
        }
