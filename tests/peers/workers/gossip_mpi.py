"""Runs the manual's code for Bluefog or MATCHA under mpirun, in the folder of that code.

Each rank starts from its unit vector, and writes its rows of the applied matrices to RANK.json.
"""

import json
import os
import runpy
import sys
from pathlib import Path

import torch

RANK, RANKS = (int(os.environ[f"OMPI_COMM_WORLD_{name}"]) for name in ("RANK", "SIZE"))


def unit_vector():
    return torch.eye(RANKS, dtype=torch.float64)[RANK].clone()


def bluefog():
    manual = runpy.run_path("with_bluefog.py")
    return [manual[name](unit_vector()).tolist() for name in ("mix", "mix_with_explicit_weights")]


def matcha(checkout, rounds):
    sys.path.insert(0, checkout)
    source = (Path(checkout) / "communicator.py").read_text(encoding="utf-8")
    # The manual's change for PyTorch after 1.0, and no GPU.
    module = {}
    exec(source.replace("t.set_(f)", "t.copy_(f)").replace(".cuda()", ""), module)
    topology = runpy.run_path("with_matcha.py")["load_topology"]("matcha.json", int(rounds))
    communicator = module["decenCommunicator"](RANK, RANKS, topology)
    rows = []
    for _ in range(int(rounds)):
        model = torch.nn.ParameterList([torch.nn.Parameter(unit_vector())])
        communicator.communicate(model)
        rows.append(model[0].tolist())
    return rows


if __name__ == "__main__":
    program, *arguments = sys.argv[1:]
    found = {"bluefog": bluefog, "matcha": matcha}[program](*arguments)
    Path(f"{RANK}.json").write_text(json.dumps(found), encoding="utf-8")
