"""The ways in which the programs that use Trainer differ, other than in the names of settings.

The table `traits` of a program in `trainer_keys.toml` has the values that differ from these
defaults.
"""

from collections.abc import Mapping
from typing import NamedTuple


class Traits(NamedTuple):
    """How a program behaves."""

    # Its code and its launcher.
    is_trl: bool = False
    """Whether it is any version of TRL."""
    runs_users_script: bool = False
    """Whether the user supplies the launcher, and may supply the Python program."""
    has_fixed_code: bool = False
    """Whether a command shows that no Python code of the user quantises or freezes the model."""
    starts_torchrun: bool = False
    """Whether it launches itself without Accelerate, whose default file could add sharding."""
    takes_spare_gpus: bool = True
    """Whether a process uses the visible GPUs for which no process is started."""

    # Its data.
    default_epochs: int = 3
    least_batch: int | None = None
    """Without an accumulation, it accumulates until a step has this many samples."""
    limits_each_dataset: bool = False
    """Whether a limit on the samples applies to each dataset, and not to their union."""

    # Its model and loss.
    implies_autocast: bool = False
    """Whether 16-bit weights turn mixed precision on, unless the file says no."""
    avoids_full_logits: bool = False
    """Whether its losses for SFT and DPO hold no full logits by default."""
    has_fused_deltanet: bool = False
    """Whether it installs the fused kernels for linear attention (Gated DeltaNet)."""
    fsdp2_widens_frozen: bool = False
    """Whether it needs Accelerate 1.11 or earlier, whose FSDP2 stores all weights in 32 bits."""
    has_sink_kernel: bool = False
    """Whether it loads a kernel of its own for attention with sinks."""
    freezes_encoder: bool = False
    """Whether it freezes a vision encoder by default, even without LoRA."""
    liger_note: str = ""
    """What to print below an edit of Liger's switch."""

    # Its adapters.
    target_shorthands: Mapping[str, str] = {}
    """Its shorthands for targets, and what `Adapter.target_modules` calls them."""
    parameters_replace_targets: bool = False
    """Whether it leaves PEFT's default modules alone if it is given parameters to adapt."""
    adapts_frozen_encoder: bool = True
    """Whether the modules of a frozen vision encoder get adapters, if the targets match."""
    allows_expert_dropout: bool = False
    """Whether it accepts dropout beside adapters on routed experts, which PEFT refuses."""
    quantises_experts: bool = False
    """Whether it can quantise routed experts."""

    # Its back ends.
    has_stock_deepspeed_files: bool = False
    """Whether the files of the table `stock.deepspeed` come with it."""
    fsdp2_keeps_16_bits: bool = False
    """Whether it has its own set-up of FSDP2, which adds no 32-bit master weights."""
    fsdp_offload_key: str = "cpu_offload"
    """The key of `fsdp_config` that offloads the weights."""
    needs_state_dict_variable: bool = True
    """Whether its Trainer may be so old that it reads FSDP's type of checkpoint from a variable."""
    inline_defaults: Mapping[str, str] = {}
    """Its nested defaults, which inline JSON must repeat since it replaces a whole mapping."""
