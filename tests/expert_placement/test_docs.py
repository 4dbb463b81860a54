"""The page lists the constraints of the formulations."""

import re
from pathlib import Path

import planner as pl
from planner.solvers.expert_placement.formulation import affinity_ilp, builder, load_ilp

PAGE = Path(__file__).parents[2] / "docs/problems/expert_placement.md"


def documented_constraints():
    table = PAGE.read_text().split("| constraint |")[1].split("\n\n")[0]
    return set(re.findall(r"^\| `(\w+)`", table, re.MULTILINE))


def test_each_constraint_is_stated_and_has_a_function_of_its_name():
    stated = set()
    for module in (load_ilp, affinity_ilp):
        names = set(re.findall(r"^ +\d+\. (\w+)", module.__doc__, re.MULTILINE))
        assert {f"add_{name}" for name in names} == {x for x in vars(module) if "add_" in x}
        stated |= names
    assert stated == documented_constraints()


def test_the_page_names_every_family_of_constraints(make):
    topology, spare = {"gpus": 4, "nodes": 2}, {"redundant_experts": 4}
    loads, trace = {"loads": [4, 3, 2, 1]}, {"trace": [[[e], [3 - e]] for e in range(4)]}
    instances = [
        make(topology, loads, limits={"groups_on_nodes": True}, model={"groups": 2}),
        make(topology, loads, limits={"moves_per_gpu": 1}, migration={"placement": [0, 1, 2, 3]}),
        make(topology, loads, limits=spare, split="nearest"),
        make(topology, loads, limits=spare, split="uneven", pin={"expert_0": "gpu_0"}),
        make(topology, trace, "affinity", limits={"peak_to_average": 2}, model={"experts": 4}),
    ]
    models = [pl.formulate(each, "linear").model for each in instances]
    with_cpsat = pl.formulate(instances[0], "cp").model
    given = pl.solve(instances[0], "quick").plan
    models.append(builder.LINEAR.build(instances[0], given).model)
    rows = [row for model in models for row in model.constraints()]
    rows += with_cpsat.proto.constraints
    families = {re.split(r"_(\d|changes)", row.name)[0] for row in rows}
    assert families == documented_constraints()
