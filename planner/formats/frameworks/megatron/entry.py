"""The command that each rank of a training job runs, and a Python entry point for patches.

Some models need changes that no argument of Megatron-LM makes. The job then starts a generated
script, which patches Megatron's classes in memory and runs the usual program, such as
`pretrain_gpt.py`. The user's checkout stays unmodified.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

_ENTRY_POINT = """\
# Runs {program} of the unmodified Megatron-LM in the current folder.
import os
import runpy
import sys

sys.path.insert(0, os.getcwd())

{patches}

runpy.run_path("{program}", run_name="__main__")
"""

PARALLEL_RESIDUAL = """
# The parallel residual of GPT-NeoX: the feed-forward block reads the layer's input, and its
# output is added to that of the attention block.
from megatron.core.transformer.transformer_layer import TransformerLayer

forward_attention = TransformerLayer._forward_attention
norm_and_residual = TransformerLayer._pre_mlp_layernorm_and_residual


def attention_keeping_input(layer, hidden_states, /, *args, **kwargs):
    layer.kept_input = hidden_states
    return forward_attention(layer, hidden_states, *args, **kwargs)


def norm_of_kept_input(layer, after_attention, **kwargs):
    normalised, _, state = norm_and_residual(layer, vars(layer).pop("kept_input"), **kwargs)
    return normalised, after_attention, state


TransformerLayer._forward_attention = attention_keeping_input
TransformerLayer._pre_mlp_layernorm_and_residual = norm_of_kept_input
"""


class Command(NamedTuple):
    """What every rank of a job runs."""

    program: str
    """A script of Megatron-LM."""
    settings: dict[str, object]
    """The program's arguments, with `_` for `-` in their names; `True` is a flag."""
    environment: dict[str, str]
    notes: Sequence[str]
    """Sentences for the user, on what to check or add before starting the job."""
    patches: Sequence[str] = ()
    """Python source that must run first. If there is any, `entry_point` replaces the program."""
    pool_environment: Mapping[str, Mapping[str, str]] = {}
    """Further environment variables for the nodes of each GPU pool, by the pool's name."""
    prologue: str = ""
    """Lines of the launch script that run directly before the program."""
    uses_torchrun: bool = True

    def entry_point(self) -> str:
        """Return a Python script that applies the patches and runs the program."""
        patches = "\n\n".join(patch.strip() for patch in self.patches)
        return _ENTRY_POINT.format(program=self.program, patches=patches)
