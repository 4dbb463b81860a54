"""All arguments and variables with which Megatron-LM 0.21 runs a model in a layout.

    CUDA_DEVICE_MAX_CONNECTIONS=1 torchrun pretrain_gpt.py --num-layers 32 --bf16 ...

`MegatronJob` collects the arguments topic by topic as *settings*, such as `{"bf16": True}`. A
setting whose value is false, `None` or empty is not written. The aim is a run that matches the
predicted time and memory, so `obstacles` lists what the prediction assumes but no argument can set.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING

from planner.formats.frameworks.buildable import why_unbuildable
from planner.formats.frameworks.gpu_support import (
    any_precedes,
    has_multicast,
    missing_on,
    nearest_precision,
    runs_precision,
)
from planner.formats.frameworks.megatron.entry import PARALLEL_RESIDUAL
from planner.formats.frameworks.megatron.layer_execution import (
    context_settings,
    cuda_graph_settings,
    expert_settings,
    has_fusable_experts,
    kernel_settings,
)
from planner.formats.frameworks.megatron.layout import megatron_settings
from planner.formats.frameworks.megatron.model import (
    chunk_settings,
    model_obstacles,
    model_settings,
)
from planner.formats.frameworks.obstacles import USUAL_BYTES, Obstacle, other_bytes
from planner.models.descriptions.attention_kernels import (
    WIDEST_HEAD,
    has_head_limit,
    has_wide_heads,
)
from planner.models.descriptions.vendors import Generation, is_hopper_or_blackwell

if TYPE_CHECKING:
    from planner.models.costs.layout import Layout, Recompute, Sharding
    from planner.models.descriptions.transformer import Transformer
    from planner.models.heterogeneous_training.input.machines import Cluster


VERSION = "Megatron-LM 0.21"

SKIP_MULTICAST = "UB_SKIPMC"
"""The variable with which Transformer Engine shares the buffers of overlapped TP by CUDA IPC."""

_PRECISIONS: dict[str, dict[str, object]] = {
    "bf16": {},
    "fp8": {"fp8_format": "hybrid", "fp8_recipe": "tensorwise"},
    "mxfp8": {"fp8_format": "e4m3", "fp8_recipe": "mxfp8"},
    "nvfp4": {"fp4_format": "e2m1", "fp4_recipe": "nvfp4"},
}

_FSDP_STRATEGIES = {"gradients": "optim_grads", "parameters": "optim_grads_params"}
"""The kinds of sharding that need Megatron-FSDP, with its names for them."""

_16_BIT_MOMENTS_BYTES = 8
"""Adam's state per parameter with a 4-byte master weight and two 2-byte moments."""


def ignores_tensor_overlap(model: "Transformer") -> bool:
    """Return whether Megatron-LM turns `--tp-comm-overlap` off while it builds a model.

    Transformer Engine has no buffers for the projections of latent attention. At the first of them,
    `TELinear` clears the setting in the configuration that all layers share.
    """
    return bool(model.key_value_rank)  # Only latent attention has this rank.


def _needs_flash_mla(model: "Transformer") -> bool:
    """Return whether attention is sparse and latent, whose default kernels store all scores."""
    return bool(model.index_heads and model.key_value_rank)


@dataclass(frozen=True)
class MegatronJob:
    """A layout that meets Megatron's rules, with the model that it trains."""

    layout: "Layout"
    """`sequence_parallel` is off for one tensor rank."""
    chunks: Sequence[int]
    """Layers of each chunk, in the order of the model."""
    model: "Transformer | None" = None
    """`None` if only profiled costs of the layers are known; the user then adds its arguments."""
    sequence: int | None = None
    """Tokens of a sample."""
    in_fp16: bool = False
    """Whether a GPU lacks bf16."""
    pools: Sequence["Cluster"] = ()
    """The pools that run the job."""
    can_store_scores: bool = True
    """False if the search has found no plan without FlashAttention."""

    @property
    def has_grouped_gemm(self) -> bool:
        """Whether all GPUs can multiply the matrices of several experts in one kernel."""
        return not any_precedes(self.pools, Generation.AMPERE)

    def settings(self) -> dict[str, object]:
        """Return the settings by the names of Megatron's arguments; `True` is a flag."""
        layout, model = self.layout, self.model
        settings = megatron_settings(
            self._basic_layout(),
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
            settings |= context_settings(layout, model, self.sequence)
            settings |= expert_settings(layout, model, is_grouped=self.has_grouped_gemm)
            settings |= kernel_settings(layout)
            settings |= cuda_graph_settings(layout, model, self._recomputed_modules)
            settings |= model_settings(model, self.sequence, layout.tensor)

            has_flash_mla = all(is_hopper_or_blackwell(pool.gpu.name) for pool in self.pools)
            if _needs_flash_mla(model) and has_flash_mla:
                settings["dsa_kernel_backend"] = "cudnn"
        return {name: value for name, value in settings.items() if value}

    def _basic_layout(self) -> "Layout":
        """Return the layout for `megatron_settings`, without FSDP and lists of modules."""
        layout = self.layout
        recompute: Recompute = "none"
        if layout.recompute == "full":
            recompute = "full"
        elif self._recomputed_modules:
            recompute = "selective"

        # Megatron-FSDP builds on the distributed optimizer, and overlaps its reductions.
        sharding: Sharding = "optimizer" if self._uses_distributed_optimizer else "none"
        basic = replace(layout, sharding=sharding, recompute=recompute)
        return basic.with_recipe(overlap_gradients=layout.recipe.overlap_gradients or self._is_fsdp)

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
        if self.layout.overlaps_tensor and not all(map(has_multicast, self.pools)):
            variables[SKIP_MULTICAST] = "1"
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
        yield from self._precision_obstacles()
        yield from self._byte_obstacles()

        if model and self.sequence:
            yield from model_obstacles(model, self.sequence)
            yield from self._combination_obstacles(model)
            yield from self._kernel_obstacles(model, self.sequence)
        elif recipe.cuda_graphs != "none":
            what = "CUDA graphs of profiled layers"
            yield Obstacle(what, advice="add the arguments you profiled with", is_fatal=False)

    def _precision_obstacles(self) -> Iterator[Obstacle]:
        """Yield what prevents quantised training."""
        precision = self.layout.recipe.precision
        if self.layout.recipe.optimizer == "muon" and precision != "bf16":
            yield Obstacle("Muon with quantised products", ("training.precision=bf16",))
            return

        nearest = nearest_precision(self.pools, precision, "megatron")
        lacking = [
            pool for pool in self.pools if not runs_precision(pool.gpu, precision, "megatron")
        ]
        yield from missing_on(lacking, f"`{precision}`", f"training.precision={nearest}")

        # Megatron-LM creates no quantised communication buffers for this format.
        if self.layout.overlaps_tensor and nearest == "nvfp4":
            yield Obstacle("`overlap_tensor` with `nvfp4`", ("training.overlap_tensor=false",))

    def _kernel_obstacles(self, model: "Transformer", sequence: int) -> Iterator[Obstacle]:
        """Yield the layers whose planned kernels some GPU lacks."""
        if _needs_flash_mla(model):
            lacking = [pool for pool in self.pools if not is_hopper_or_blackwell(pool.gpu.name)]
            for obstacle in missing_on(lacking, "fused sparse attention"):
                yield obstacle._replace(advice="plan with only Hopper or Blackwell GPUs")
            return
        if not self.layout.recipe.flash_attention:
            return

        changes = ["training.flash_attention=false"]
        if not self.can_store_scores:
            needs_trainer = why_unbuildable("torchtitan", model, sequence) is not None
            changes = [f"training.framework={'transformers' if needs_trainer else 'torchtitan'}"]
        elif self.layout.context > 1:
            changes.append("search.context=1")

        feature = "FlashAttention"
        lacking = [pool for pool in self.pools if any_precedes([pool], Generation.AMPERE)]
        if not lacking and has_wide_heads(model):
            feature += f" with heads wider than {WIDEST_HEAD}"
            lacking = [pool for pool in self.pools if has_head_limit(pool.gpu.name)]

        # Unfused attention would take over, except under context parallelism.
        for obstacle in missing_on(lacking, feature, *changes):
            yield obstacle._replace(is_fatal=self.layout.context > 1)

    def _byte_obstacles(self) -> Iterator[Obstacle]:
        """Yield an obstacle unless Megatron-LM can store the state in the planned widths."""
        recipe = self.layout.recipe
        parameter_widths = (1, 2) if recipe.precision == "fp8" else (2,)
        has_supported_widths = (
            recipe.parameter_bytes in parameter_widths
            and recipe.gradient_bytes in (2, 4)
            and recipe.optimizer_bytes in (8, 12)  # Moments of 16 or of 32 bits.
        )
        if not has_supported_widths:
            yield Obstacle(other_bytes(*self.layout.byte_widths), USUAL_BYTES, is_fatal=False)
        elif self._has_low_precision_state and not self._uses_distributed_optimizer:
            what = "8-bit parameters or 16-bit moments without a sharded optimizer"
            yield Obstacle(what, ("search.sharding=optimizer",), is_fatal=False)

    def _combination_obstacles(self, model: "Transformer") -> Iterator[Obstacle]:
        """Yield the optimisations of the layout that Megatron-LM cannot apply to this model."""
        layout, recipe = self.layout, self.layout.recipe
        if layout.overlaps_tensor and ignores_tensor_overlap(model):
            what = "`overlap_tensor` with latent attention"
            yield Obstacle(what, ("training.overlap_tensor=false",))

        if recipe.cuda_graphs == "full" and model.moe_layers:
            causes = {
                "without HybridEP": recipe.dispatcher != "hybridep",
                "with expert TP": layout.expert_tensor > 1,
                "with this activation or router": not has_fusable_experts(model),
            }
            if cause := next((text for text, applies in causes.items() if applies), None):
                what = f"full CUDA graphs of experts {cause}"
                yield Obstacle(what, ("training.cuda_graphs=partial",))

        # Only a hybrid model has `blocks`. Prediction layers are those of multi-token prediction.
        recomputes_predictions = layout.recompute == "full" and (model.prediction_layers or 0) > 1
        if layout.overlaps_experts and (model.blocks or recomputes_predictions):
            what = "`overlap_experts` with `blocks`, or with several recomputed prediction layers"
            yield Obstacle(what, ("training.overlap_experts=false",))

    @property
    def _is_fsdp(self) -> bool:
        return self.layout.sharding in _FSDP_STRATEGIES

    @property
    def _has_low_precision_state(self) -> bool:
        """Whether parameters have 8 bits, or Adam's moments 16."""
        recipe = self.layout.recipe
        has_16_bit_moments = (
            recipe.optimizer == "adamw" and recipe.optimizer_bytes == _16_BIT_MOMENTS_BYTES
        )
        return recipe.parameter_bytes == 1 or has_16_bit_moments

    @property
    def _uses_distributed_optimizer(self) -> bool:
        if self.layout.sharding != "none":
            return True

        # Only the distributed optimizer can keep state in low precision. On a single replica it
        # shards nothing, so it can be turned on for this purpose without changing the layout.
        is_low_precision = self._has_low_precision_state or self.layout.recipe.precision != "bf16"
        return self.layout.replicas == 1 and is_low_precision

    @property
    def _recomputed_modules(self) -> list[str]:
        """What selective recomputation repeats; Megatron rejects modules that a model lacks."""
        absent = []
        if self.model is not None and not self.model.key_value_rank:  # No latent attention (MLA).
            absent += ["mla_up_proj"]
        if self.model is not None and not self.model.moe_layers:
            absent += ["moe", "moe_act"]
        return [module for module in self.layout.recomputed_modules if module not in absent]

    def _precision(self) -> dict[str, object]:
        """Return the settings for the number formats and the optimizer."""
        recipe = self.layout.recipe
        is_distributed = self._uses_distributed_optimizer
        is_quantised = self.layout.gathers_quantised_weights
        settings = _PRECISIONS[recipe.precision] | {
            "bf16": True,
            "fp8_param_gather": is_quantised and recipe.precision != "nvfp4",
            "fp4_param_gather": is_quantised and recipe.precision == "nvfp4",
        }
        if self.in_fp16:  # Unlike `--bf16`, this keeps gradients in 16 bits by default.
            settings |= {"bf16": False, "grad_reduce_in_bf16": False, "fp16": True}
            settings["accumulate_allreduce_grads_in_fp32"] = recipe.gradient_bytes == 4

        # A 4-byte parameter is its own master weight, so the same bytes then mean 32-bit moments.
        has_16_bit_moments = (
            recipe.optimizer_bytes == _16_BIT_MOMENTS_BYTES and recipe.parameter_bytes <= 2
        )
        if recipe.optimizer == "muon":
            settings["optimizer"] = "muon"
        elif has_16_bit_moments and is_distributed:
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

        # Under hybrid sharding, each shard group holds a copy of the state.
        state_copies = layout.replicas // layout.shards
        is_hybrid = state_copies > 1
        shards_across_copies = is_hybrid and layout.has_outer_sharding
        return {
            "use_megatron_fsdp": True,
            "data_parallel_sharding_strategy": _FSDP_STRATEGIES[layout.sharding],
            "num_distributed_optimizer_instances": state_copies if is_hybrid else None,
            "outer_dp_sharding_strategy": "optim" if shards_across_copies else None,
            "megatron_fsdp_main_grads_dtype": "bf16" if recipe.gradient_bytes == 2 else "fp32",
            "ckpt_format": "fsdp_dtensor",
            # The whole model need not fit a GPU before it is sharded.
            "init_model_with_meta_device": True,
        }
