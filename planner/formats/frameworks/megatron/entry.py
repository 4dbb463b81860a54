"""The command of a rank, and the entry point for what no argument of Megatron-LM sets."""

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
    """By the names of Megatron's arguments; `True` is a flag."""
    environment: dict[str, str]
    notes: Sequence[str]
    """What is left to the user."""
    patches: Sequence[str] = ()
    """Python source that must run before the program; with any, the entry point is started."""
    pool_environment: Mapping[str, Mapping[str, str]] = {}
    """Further variables for the nodes of each pool, by its name."""
    prologue: str = ""
    """Lines of the launch script that run directly before the program."""
    uses_torchrun: bool = True

    def entry_point(self) -> str:
        """Return a Python script that applies the patches and runs the program."""
        patches = "\n\n".join(patch.strip() for patch in self.patches)
        return _ENTRY_POINT.format(program=self.program, patches=patches)
