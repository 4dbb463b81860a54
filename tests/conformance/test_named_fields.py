"""Answers to files in the templates' form name only fields that such a file takes.

The fields and suggested values are read from what `solve` and `explain` print.
"""

import random
import re
import shlex
from dataclasses import dataclass, field
from typing import Any

import pytest
import yaml
from click.testing import CliRunner
from repeats import repeated

import planner as pl
from planner.catalog import get
from planner.cli.main import main
from planner.loading.documents.paths import Selector, parse_path
from planner.loading.documents.tree import at, exists, put
from planner.loading.load import override
from planner.loading.shared.expand import descriptions_in

FLOWS, TRAINING, SHARDING = "flow_splitting", "heterogeneous_training", "hierarchical_sharding"
EXPERTS, GOSSIP, QUANTUM = "expert_placement", "gossip_rates", "entanglement_scheduling"

PATH = r"[a-z_]+(?:\.[a-z_]\w*|\[[\d*]+\])+"
SETTING = re.compile(rf"`({PATH}): ([^`]+)`|--set ('[^']+'|[^\s`]+)")
DERIVED = {
    FLOWS: ("topology",),
    TRAINING: ("clusters", "links", "training"),
    SHARDING: ("topology", "training", "limits.memory", "model.parameters"),
    EXPERTS: ("topology.gpus", "topology.nodes", "limits.redundant_experts"),
    GOSSIP: ("topology",),
    QUANTUM: (),
}
"""Fields that an instance accepts, but that would silently overrule what the file says."""


@dataclass(frozen=True)
class Variant:
    """Changes to a template, and what its answer must say."""

    name: str
    problem: str
    changes: dict[str, Any] = field(default_factory=dict)
    """By path; `None` removes a section."""
    names: str = ""
    """A field that the answer must name."""
    removes: str = ""
    """The code of a warning or reason that goes away with the values suggested for `names`."""


ONE_LAYOUT = {
    "model": "llama-2-7b",
    "job.global_batch": 32,
    "search": {"tensor": [2], "pipeline": [2], "interleave": [1], "micro_batch": [1]},
}
FABRIC = "cluster.fabrics.eth"
LINE = [{"a": "a", "b": "b", "rate": "400G"}, {"a": "b", "b": "c", "rate": "100G"}]
SITES = [
    {"name": name, "nodes": 1, "gpu": "H100", "nics": [{"fabric": "wan", "profile": "TCP-10"}]}
    for name in "abc"
]

VARIANTS = [
    Variant(
        "flows",
        FLOWS,
        {"workload.collective.size": "1 GB"},
        names="cluster.pools[0].nics[0].bandwidth",
    ),
    Variant("few spines", FLOWS, {f"{FABRIC}.spines": 2}, f"{FABRIC}.link_rate"),
    Variant(
        "no fabric",
        FLOWS,
        {"cluster.fabrics": {}, "workload.collective.size": "1 GB"},  # Start-up limits 64 MB.
        "cluster.pools[0].nics[0].bandwidth",
    ),
    Variant("latency", FLOWS, {f"{FABRIC}.latency": "2 ms"}, f"{FABRIC}.latency"),
    Variant("named spines", FLOWS, {f"{FABRIC}.spines": [2, 4]}, f"{FABRIC}.spines"),
    Variant(
        "slow nodes",
        FLOWS,
        {f"{FABRIC}.rails": {"count": 8}, "cluster.pools[0].gpu.link_bandwidth": "10 GB/s"},
        "cluster.pools[0].gpu.link_bandwidth",
    ),
    Variant(
        "isolated leaf",
        FLOWS,
        {f"{FABRIC}.spines": 1, f"{FABRIC}.failed_links": [["leaf0", "spine0"]]},
        f"{FABRIC}.failed_links",
    ),
    Variant(
        "all targets pinned",
        FLOWS,
        # Two of a leaf's eight flows share a spine, so hashing gains even with few queue pairs.
        {"workload.routes": "per_target", f"{FABRIC}.spines": 7},
        "workload.routes",
        "ecmp-excluded",
    ),
    Variant(
        "overloaded graph",
        FLOWS,
        {
            FABRIC: {"kind": "graph", "links": LINE},
            "workload": {"demands": [{"from": "a", "to": "c", "rate": "150G"}]},
        },
        f"{FABRIC}.links[1].rate",
        "link-overloaded",
    ),
    Variant("training", TRAINING, names="cluster.pools[1].nics[0].bandwidth"),
    Variant(
        "second pool",
        TRAINING,
        ONE_LAYOUT | {"cluster.pool": "roce", "cluster.pools[1].gpu": "V100-32G"},
        "cluster.pools[1].gpu",
    ),
    Variant(
        "named GPUs",
        TRAINING,
        ONE_LAYOUT | {"cluster": "L40S:16"},
        "cluster.pools[0].gpu.link_bandwidth",
    ),
    Variant("routing", TRAINING, ONE_LAYOUT | {"model": "qwen3-30b"}, "job.expert_load"),
    Variant("odd batch", TRAINING, ONE_LAYOUT | {"search.data": [5]}, "job.global_batch"),
    Variant(
        "large model",
        TRAINING,
        {"model": "llama-2-70b", "cluster": "H100:8", "job.global_batch": 8},
        "cluster",
    ),
    Variant("sharding", SHARDING, names="job.step_time"),
    Variant(
        "one node",
        SHARDING,
        {"model": "llama-3-405b", "cluster.nodes": 1},
        "cluster.pools[0].gpu.memory",
    ),
    Variant("own limit", SHARDING, {"limits.memory": "2 GiB"}, "limits.memory", "memory-too-small"),
    Variant(
        "quantised",
        SHARDING,
        {
            "precision.gradients": [4],
            "policy.frameworks": ["fsdp2", "deepspeed"],
            "job.gradient_bytes": 4,
        },
        "job.gradient_bytes",
        "precision-excludes",
    ),
    Variant(
        "any framework",
        SHARDING,
        {"policy.frameworks": ["any"], "model": "llama-2-70b", "cluster.nodes": 16},
        "policy.frameworks",
    ),
    Variant("experts", EXPERTS, names="workload"),
    Variant("balanced", EXPERTS, {"workload.synthetic": {"skew": 0.01, "drift": 0}}, "workload"),
    Variant("decoding", EXPERTS, {"objective": "activated_experts"}, "limits.extra_slots"),
    Variant("large experts", EXPERTS, {"model": {"base": "deepseek-v3"}}, "model.bytes_per_weight"),
    Variant(
        "failed GPUs",
        EXPERTS,
        {"topology.failed_gpus": [0, 1]},
        "limits.extra_slots",
        "experts-without-room",
    ),
    Variant(
        "failed GPUs with replicas",
        EXPERTS,
        {"topology.failed_gpus": [0, 1], "limits": {"redundant_experts": 8}},
        "limits.redundant_experts",
        "experts-without-room",
    ),
    Variant("gossip", GOSSIP, names="budget.node"),
    Variant("no limit", GOSSIP, {"budget": {"total": 1000}}, "budget.total"),
    Variant("least rate", GOSSIP, {"topology.edges[0].min_rate": 99}, "topology.edges[*].min_rate"),
    Variant(
        "few edges",
        GOSSIP,
        {"algorithm": None, "objective": "edge_selection", "budget": {"edges": 3}}
        | {"topology.edges[*].max_rate": 1},
        "budget.edges",
        "edges-too-few",
    ),
    Variant(
        "nodes",
        GOSSIP,
        {"topology": None, "cluster": {"base": "dgx_h100", "nodes": 4}},
        "cluster.pools[0].nics[0].bandwidth",
    ),
    Variant("sites", GOSSIP, {"topology": None, "cluster": {"pools": SITES}}, "cluster.pools"),
    Variant("quantum", QUANTUM),
    Variant("high rate", QUANTUM, {"workload.demands[6].rate": "60 Hz"}, "workload.demands[6]"),
    Variant("full repeaters", QUANTUM, {"topology.length": "20 km"}),
    Variant(
        "short memory",
        QUANTUM,
        {"protocols.fidelity": "ideal", "hardware.storage_time": "50 ms"},
        "protocols.fidelity",
        "fidelity-missed",
    ),
]
SEEDED = {
    FLOWS: {"workload.collective.size": ["64 MB", "1 GB", "4 GB"]},
    TRAINING: {"job.sequence": [1024, 2048, 4096]},
    SHARDING: {"job.global_batch": [512, 1024]},
    EXPERTS: {"workload.synthetic.skew": [0.6, 0.7, 0.8]},
    GOSSIP: {"message_size": ["47 MB", "100 MB", "500 MB"]},
    QUANTUM: {"hardware.swap_error": [0.005, 0.01]},
}


def run(*arguments):
    done = CliRunner().invoke(main, list(map(str, arguments)), catch_exceptions=False)
    assert done.stdout, done.stderr
    return done.stdout


def file_of(variant, seed):
    data = yaml.safe_load(run("new", variant.problem))
    data = {key: value for key, value in data.items() if variant.changes.get(key, key) is not None}
    rng = random.Random(seed)
    seeded = {path: rng.choice(values) for path, values in SEEDED[variant.problem].items()}
    changes = {path: value for path, value in variant.changes.items() if value is not None}
    return override(data, seeded | changes)


def printed(data, folder):
    """Return the text of `solve` and of `explain` on its stored result, without line breaks."""
    file, result = folder / "question.yaml", folder / "answer.json"
    file.write_text(yaml.safe_dump(data))
    text = run("solve", file, "-o", result) + run("explain", result)
    return " ".join(text.split())


def fields_in(text, problem):
    sections = {"cluster", "model", "job", *get(problem).model.instance.model_fields}
    paths = re.findall(rf"(?<![\w./-]){PATH}", text) + re.findall(r"`(\w+)`", text)
    return {path for path in paths if parse_path(path)[0][0] in sections}


def settings_in(text):
    """Return each suggested value, as an argument of `--set`."""
    without_own = re.sub(r"subject to (`[^`]*`,? ?)+", "", text)
    found = SETTING.findall(without_own)
    settings = (shlex.split(option)[0] if option else f"{a}={b}" for a, b, option in found)
    return list(dict.fromkeys(settings))


def check_accepted(name, data, instance):
    """Check that a field is in the file, or can be added with the value that it has."""
    path = tuple(0 if isinstance(step, Selector) else step for step in parse_path(name)[0])
    if exists(data, path):
        return
    is_of_listed_link = instance.problem == GOSSIP and len(path) == 4 and exists(data, path[:-1])
    is_derived = name.startswith(DERIVED[instance.problem]) and not is_of_listed_link
    assert not is_derived, f"`{name}` is derived"

    described = descriptions_in(data, get(instance.problem)).model_dump(mode="json")
    values = described if exists(described, path) else instance.model_dump(mode="json")
    # The dump leaves out a rate that follows from a NIC's profile.
    is_rate = path[-1] == "bandwidth" and path[0] != "budget"
    value = "100 Gbit/s" if is_rate else at(values, path)
    if name == "workload.loads.file":
        return  # It needs a recording.

    # A name of the catalog has no place for the field, but `--set` opens it.
    changed = pl.load(data, overrides={name: value})
    assert changed._written.keys() >= data.keys()
    if isinstance(at(data, path[:-1]), dict):
        pl.load(put(data, path, value))


def codes_of(result):
    return {each.code for each in (*result.warnings, *result.why)}


CASES = [(each, seed) for seed in range(2) for each in VARIANTS]
CASES += [(each, 2) for each in VARIANTS if each.problem == FLOWS]


@repeated(
    ("variant", "seed"),
    [pytest.param(each, seed, id=f"{each.name}-{seed}") for each, seed in CASES],
    quick=[
        position
        for position, each in enumerate(VARIANTS)
        if each.name in ("overloaded graph", "odd batch", "failed GPUs", "least rate")
    ],
    in_ci=range(0, len(VARIANTS), 3),
)
def test_suggested_overrides_apply_to_the_file_and_remove_their_warning(variant, seed, tmp_path):
    data = file_of(variant, seed)
    text = printed(data, tmp_path)

    named = fields_in(text, variant.problem)
    assert not variant.names or variant.names in named
    instance = pl.load(data)
    for name in named:
        check_accepted(name, data, instance)

    # A value may need the one before it, as QLoRA needs an adapter.
    settings = settings_in(text)
    for position, setting in enumerate(settings):
        try:
            pl.load(data, overrides=[setting])
        except pl.InputError:
            pl.load(data, overrides=settings[max(position - 1, 0) : position + 1])

    if variant.removes:
        assert variant.removes in codes_of(pl.Result.load(tmp_path / "answer.json"))
        # A suggested `train` command repeats the user's own value.
        own = f"{variant.names}={variant.changes.get(variant.names)}"
        remedies = [x for x in settings if x.startswith(f"{variant.names}=") and x != own]
        after = pl.solve(data, overrides=remedies[-1:])
        assert after.has_plan
        assert variant.removes not in codes_of(after)
