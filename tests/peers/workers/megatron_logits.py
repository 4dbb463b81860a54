"""Compares the model that Megatron builds from a command with that of `transformers`, in float32.

A file has the command (`words`, `environment`, `gpus`) and either `config`, for random weights and
`sequence` random tokens, or `pretrained`, for a published model and `text`. Megatron's own schedule
runs the forward pass, with one process per rank.
"""

import copy
import gc
import json
import os

import megatron_kernels  # noqa: F401
import torch
from megatron.core import parallel_state
from megatron.core.pipeline_parallel import get_forward_backward_func
from megatron.training import argument_utils
from megatron_cpu import OnCpu
from megatron_setup import validated
from megatron_weights import converted, load
from ranks import run_ranks
from reference_model import logits_of, random_model, random_tokens
from reports import report_each
from transformers import AutoModelForCausalLM, AutoTokenizer

_FIRST_MODEL = {"model_type": "llama", "num_hidden_layers": 1, "hidden_size": 64, "vocab_size": 8}

# These choose number formats and kernels, and none of them the architecture.
ON_CPU = {
    "bf16": False,
    "params_dtype": torch.float32,
    "dsa_indexer_weights_proj_output_dtype": "fp32",
    "dsa_indexer_weights_proj_use_quantization": False,
    "use_cpu_initialization": True,
    "perform_initialization": False,
    "init_model_with_meta_device": False,
    "apply_rope_fusion": False,
    "masked_softmax_fusion": False,
    "gradient_accumulation_fusion": False,
    "dsa_kernel_backend": "none",
    "moe_grouped_gemm": False,
    "moe_permute_fusion": False,
}


def loss_of(logits, tokens):
    predicted = logits[:, :-1].flatten(0, 1)
    return torch.nn.functional.cross_entropy(predicted, tokens[:, 1:].flatten()).item()


def built_chunks(args):
    args = copy.copy(args)
    vars(args).update(ON_CPU)
    model = argument_utils.model_config_from_args(args)
    config = model.transformer
    turns = config.virtual_pipeline_model_parallel_size
    groups = parallel_state.initialize_model_parallel(
        config.tensor_model_parallel_size,
        config.pipeline_model_parallel_size,
        turns,
        expert_model_parallel_size=config.expert_model_parallel_size,
        expert_tensor_parallel_size=config.expert_tensor_parallel_size,
    )
    builder = model.get_builder_cls()(model)
    stages = range(turns) if turns else [None]
    return [builder.build_model(groups, vp_stage=turn).eval() for turn in stages], groups


def compare(args, weights, tokens, expected, path):
    """Run on every rank; the last writes the report."""
    positions = torch.arange(tokens.shape[1]).expand(tokens.shape)

    def forward(batches, chunk):
        output = chunk(tokens, positions, None, runtime_gather_output=True)
        return output, lambda logits, non_loss_data: logits

    with OnCpu(), torch.no_grad():
        chunks, groups = built_chunks(args)
        used = set().union(*(load(chunk, weights, groups) for chunk in chunks))
        outputs = get_forward_backward_func()(
            forward_step_func=forward,
            data_iterator=[None] * len(chunks),
            model=chunks,
            num_microbatches=args.pipeline_model_parallel_size,
            seq_length=tokens.shape[1],
            micro_batch_size=len(tokens),
            forward_only=True,
            collect_non_loss_data=True,
        )
    of_ranks = [None] * args.world_size
    torch.distributed.all_gather_object(of_ranks, used)
    if torch.distributed.get_rank() == args.world_size - 1:
        logits = outputs[-1][..., : expected.shape[-1]]
        found = {
            "difference": (logits - expected).abs().max().item(),
            "loss": loss_of(logits, tokens),
            "reference_loss": loss_of(expected, tokens),
            "unused": sorted(set(weights).difference(*of_ranks)),
        }
        path.write_text(json.dumps(found), encoding="utf-8")


def report(path):
    command = json.loads(path.read_text(encoding="utf-8"))
    args, _ = validated(command)
    if name := command.get("pretrained"):
        reference = AutoModelForCausalLM.from_pretrained(name, dtype=torch.float32).eval()
        ids = AutoTokenizer.from_pretrained(name)(command["text"], return_tensors="pt").input_ids
        tokens = ids[:, : args.seq_length]
        assert tokens.shape[1] == args.seq_length, "the text is too short"
    else:
        reference = random_model(command["config"])
        tokens = random_tokens(2, args.seq_length, args.vocab_size)
    found = path.with_suffix(".found")
    given = args, converted(reference), tokens, logits_of(reference, tokens), found
    run_ranks(compare, args.world_size, *given)
    return json.loads(found.read_text(encoding="utf-8"))


# A fork does not survive a pool of threads.
torch.set_num_threads(1)
os.environ["HF_DEACTIVATE_ASYNC_LOAD"] = "1"
# Each file runs in a fork, which would repeat the imports of the first model.
logits_of(random_model(_FIRST_MODEL), random_tokens(1, 1, 1))
gc.freeze()
report_each(report)
