"""Starts SGLang's expert placement for every rank and writes the resulting peak-to-average load.

The argument is a JSON list of cases, each with `flags`, `loads` [decoder layers, experts] and
`groups`. It is overwritten with one number per case. Only the model's sizes and torchvision are
stand-ins; SGLang parses the flags and builds the tables that `dynamic` dispatch draws from.
"""

import argparse
import json
import sys
from pathlib import Path
from unittest import mock

import numpy as np
import transformers

# SGLang's model configurations import torchvision, which no code under test uses.
if not transformers.utils.is_torchvision_available():
    for name in ("", ".io", ".transforms", ".transforms.functional", ".transforms.v2"):
        sys.modules[f"torchvision{name}"] = mock.MagicMock()

from sglang.srt.arg_groups.parallel_hook import handle_eplb_and_dispatch
from sglang.srt.eplb import expert_location
from sglang.srt.runtime_context import get_context
from sglang.srt.server_args import ServerArgs


def parse(flags):
    parser = argparse.ArgumentParser()
    ServerArgs.add_cli_args(parser)
    parsed = vars(parser.parse_args(["--model-path", "dummy", *flags]))
    names = [flag[2:].replace("-", "_") for flag in flags if flag.startswith("--")]
    settings = {name: parsed[name] for name in names}
    handle_eplb_and_dispatch(ServerArgs(model_path="dummy", **settings))
    return settings


def peak_to_average(flags, loads, groups):
    settings = parse(flags)
    loads = np.array(loads)
    ranks = settings["ep_size"]
    # SGLang's own balancer computes the same tables on every rank.
    is_own = "logical_count" in Path(settings["init_expert_location"]).read_text()
    config = expert_location.ModelConfigForExpertLocation
    received = np.zeros((len(loads), ranks))
    with (
        get_context().override_server_args(device="cpu", **settings),
        mock.patch.object(config, "from_model_config", return_value=config(*loads.shape, groups)),
    ):
        for rank in range(1 if is_own else ranks):
            tables = expert_location.compute_initial_expert_location_metadata(None, rank)
            slots = tables.logical_to_all_physical_map.numpy()
            tokens = loads / tables.logical_to_all_physical_map_num_valid.numpy()
            layer, expert, choice = np.nonzero(slots >= 0)
            gpu = slots[layer, expert, choice] // tables.num_local_physical_experts
            np.add.at(received, (layer, gpu), tokens[layer, expert])
    received = received[loads.any(axis=1)]
    return (received.max(axis=1) / received.mean(axis=1)).mean()


path = Path(sys.argv[1])
path.write_text(json.dumps([peak_to_average(**case) for case in json.loads(path.read_text())]))
