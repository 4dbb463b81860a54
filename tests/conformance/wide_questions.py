"""Small seeded questions of the core problems, with the restrictions that users write.

They include small messages, concurrent jobs, slow devices and caps, and some have no plan.
"""

import itertools
import random

from seeded_questions import Data, question


def _ring(rng: random.Random, count: int, chords: int) -> tuple[list[str], list[tuple[str, str]]]:
    """Return the nodes and the links of a ring with chords; the first links form a chain."""
    names = [f"n{number}" for number in range(count)]
    ends = [*itertools.pairwise(names), (names[0], names[-1])]
    others = [pair for pair in itertools.combinations(names, 2) if pair not in ends]
    return names, ends + rng.sample(others, min(chords, len(others)))


def _nics(gbps: int) -> list[Data]:
    return [{"fabric": "eth", "profile": "RoCE-100", "bandwidth": f"{gbps} Gbit/s"}]


def wan(rng: random.Random) -> Data:
    names, ends = _ring(rng, rng.randint(5, 7), rng.randint(1, 3))
    links = []
    for a, b in ends:
        rate = f"{rng.choice([40, 100, 100, 400])} Gbit/s"
        links.append({"a": a, "b": b, "rate": rate, "latency": f"{rng.randint(1, 20)} ms"})

    pairs = rng.sample(list(itertools.permutations(names, 2)), rng.randint(3, 7))
    demands = [{"from": a, "to": b, "rate": f"{rng.randint(5, 70)} Gbit/s"} for a, b in pairs]
    if rng.random() < 0.25:
        links.append({"a": "spur", "b": "n0", "rate": "10 Gbit/s", "latency": "2 ms"})
        demands.append({"from": "spur", "to": "n2", "rate": f"{rng.randint(4, 9)} Gbit/s"})

    splitting = rng.choice(["free", "free", "free", "whole", "equal"])
    workload = {"demands": demands, "splitting": splitting}
    return question("flow_splitting", topology={"links": links}, workload=workload)


def fabric(rng: random.Random) -> Data:
    topology = {
        "kind": "leaf_spine",
        "leaves": rng.randint(2, 3),
        "spines": rng.randint(2, 4),
        "hosts_per_leaf": rng.randint(2, 4),
        "link_rate": f"{rng.choice([100, 200, 400])} Gbit/s",
        "nic_rate": f"{rng.choice([200, 400])} Gbit/s",
    }
    slow_host = {"host_rates": {"host1": "100 Gbit/s"}}
    topology |= rng.choice([{}, {}, slow_host, {"failed_links": [["leaf0", "spine0"]]}])

    def collective(**fields: object) -> Data:
        operation = rng.choice(["all_reduce", "all_to_all", "all_gather"])
        size = rng.choice(["256 kB", "16 MB", "1 GB"])
        return {"collective": {"operation": operation, "size": size, **fields}}

    single_jobs = [collective(), collective(placement="striped")]
    hosts = topology["leaves"] * topology["hosts_per_leaf"]
    ranks = min(hosts // 2 + 1, hosts - 2)
    jobs = [
        {"name": "one", **collective(ranks=ranks)},
        {"name": "two", **collective(ranks=hosts - ranks, offset=ranks)},
    ]
    workload = rng.choice([*single_jobs, {"jobs": jobs}])

    routings = [
        ({}, {}),
        ({"splitting": "whole"}, {}),
        ({}, {"parts_per_flow": 2}),
        ({"routes": "per_target"}, {}),
        ({"routes": "per_target_or_ecmp"}, {}),
        ({"routes": "per_target_or_ecmp"}, {}),
    ]
    routing, limits = rng.choice(routings)
    return question("flow_splitting", topology=topology, workload=workload | routing, limits=limits)


def training(rng: random.Random) -> Data:
    gpus = rng.sample(["H100-80G", "A100-80G", "A100-40G", "L40S"], rng.choice([1, 1, 2]))
    gbps = rng.choice([10, 25, 100, 400])
    pools = [
        {"name": name, "nodes": 2 // len(gpus), "gpus_per_node": 4, "gpu": gpu, "nics": _nics(gbps)}
        for name, gpu in zip("ab", gpus, strict=False)
    ]

    framework = rng.choice(["megatron", "megatron", "torchtitan", "deepspeed", "transformers"])
    pins = {
        "micro_batch": [1, 4],
        "recompute": ["none", "full"],
        "sharding": ["optimizer", "parameters"],
    }
    if framework in ("megatron", "torchtitan"):
        pins = {"tensor": [1, 2, 4], "pipeline": [1, 1, 2], **pins}
    pinned = rng.sample(list(pins), rng.randint(0, 2))

    return question(
        "heterogeneous_training",
        cluster={"pools": pools},
        search={name: rng.choice(pins[name]) for name in pinned},
        model=rng.choice(["llama-3.2-1b", "llama-3.2-3b", "llama-3-8b"]),
        limits=rng.choice([{}, {}, {}, {"memory_share": 0.6}]),
        job={
            "sequence": rng.choice([2048, 4096]),
            "global_batch": rng.choice([32, 64]),
            "framework": framework,
        },
    )


def sharding(rng: random.Random) -> Data:
    pool = {
        "name": "a",
        "nodes": rng.choice([2, 4]),
        "gpus_per_node": rng.choice([4, 8]),
        "gpu": rng.choice(["H100-80G", "A100-80G", "A100-40G"]),
        "nics": _nics(rng.choice([25, 100, 800])),
    }
    job = {"sequence": 2048, "global_batch": pool["nodes"] * rng.choice([8, 32])}

    framework = rng.choice(["deepspeed", "torchtitan", "megatron", "transformers"])
    restrictions = [
        {},
        {"policy": {"frameworks": ["fsdp2"]}},
        {"policy": {"frameworks": ["deepspeed"]}},
        {"policy": {"frameworks": ["deepspeed"], "secondary": False}},
        {"policy": {"keep": [False]}},
        {"limits": {"memory": "24 GiB"}},
        {"limits": {"reserve": "20 GiB"}},
        {"limits": {"communicators": 1}},
        {"job": job | {"framework": framework}},
    ]
    fields = {"job": job} | rng.choice(restrictions)
    model = rng.choice(["llama-3.2-3b", "llama-3-8b", "llama-2-13b"])
    return question("hierarchical_sharding", cluster={"pools": [pool]}, model=model, **fields)


def experts(rng: random.Random) -> Data:
    count, gpus = rng.choice([(8, 4), (16, 4), (16, 8)])
    skew = rng.choice([0.5, 1, 1.5])
    loads = [round(1000 * rng.lognormvariate(0, skew)) + 1 for _ in range(count)]
    data = question(
        "expert_placement",
        topology={"gpus": gpus, "nodes": 2},
        workload={"loads": [loads]},
        model={"layers": 1, "experts": count, "experts_per_token": 2},
        limits=rng.choice([{}, {"extra_slots": 1}, {"extra_slots": 1}]),
    )

    kind = rng.choice(["plain", "groups", "slow", "moves", "moves_per_gpu", "timed"])
    if kind == "groups":
        data["model"]["groups"] = rng.choice([2, 4])
        data["limits"]["groups_on_nodes"] = True
    elif kind == "slow":
        data["topology"]["speeds"] = [0.5] + [1] * (gpus - 1)
    elif kind.startswith("moves"):
        per_gpu = count // gpus
        slots = range(per_gpu + data["limits"].get("extra_slots", 0))
        placement = [(gpu * per_gpu + slot) % count for gpu in range(gpus) for slot in slots]
        data["migration"] = {"placement": [placement]}
        data["limits"][kind] = 2 if kind == "moves" else 1
    elif kind == "timed":
        data["model"] |= {"hidden": 4096, "intermediate": 2048}
        data["topology"] |= {"gpu_compute": "600 TFLOP/s", "gpu_memory_bandwidth": "3 TB/s"}
        data["topology"] |= {"gpu_bandwidth": "400 GB/s", "node_bandwidth": "200 GB/s"}
        data["workload"]["tokens_per_pass"] = rng.choice([128, 16384])
    return data


def gossip(rng: random.Random) -> Data:
    _, ends = _ring(rng, rng.randint(5, 7), rng.randint(0, 4))
    if rng.random() < 0.3:
        ends.append(("n0", "spur"))
    edges = []
    for a, b in ends:
        rate = f"{rng.choice([1, 10, 10])} Gbit/s"
        edges.append({"a": a, "b": b, "bandwidth": rate, "latency": f"{rng.randint(1, 30)} ms"})
    topology = {"kind": "graph", "edges": edges}

    mixing = {"objective": "fastest_mixing"}
    goals = [
        {"algorithm": "dsgd"},
        {"algorithm": "a2cid2", "budget": {"node": 1}},
        {"algorithm": "dadao", "budget": {"node": 2, "total": 20}},
        mixing | {"budget": {"clock": 2}},
        mixing | {"budget": {"matching": True}},
        mixing | {"budget": {"node": 4, "link": True}},
        mixing | {"budget": {"node": 1}},
        mixing | {"budget": {"total": 30}},
    ]
    goal = rng.choice(goals)

    handicap = rng.choice([None, None, "nic", "cap"])
    if handicap == "nic":
        topology["workers"] = [{"node": "n1", "nic_rate": "200 Mbit/s"}]
    elif handicap == "cap" and "budget" in goal:
        edges[-1]["max_rate"] = 0.2
    size = rng.choice(["100 kB", "47 MB", "200 MB"])
    return question("gossip_rates", message_size=size, topology=topology, **goal)


def quantum(rng: random.Random) -> Data:
    names, ends = _ring(rng, rng.randint(4, 5), rng.randint(0, 1))
    if rng.random() < 0.25:
        ends = ends[: len(names) - 1]
    topology = {"links": [list(pair) for pair in ends], "length": "10 km"}

    mode = rng.choice(["reservations", "reservations", "timetable", "auto"])
    if mode == "reservations" and rng.random() < 0.4:
        topology |= {"qubit_budget": rng.randint(8, 16), "storage_qubits": 0}
    else:
        topology["communication_qubits"] = rng.randint(2, 4)

    demands = []
    for a, b in rng.sample(list(itertools.combinations(names, 2)), rng.randint(2, 3)):
        fidelity = rng.choice([0.8, 0.85, 0.92])
        rate = f"{rng.choice([20, 40, 80, 120])} Hz"
        demands.append({"from": a, "to": b, "min_fidelity": fidelity, "rate": rate})

    return question(
        "entanglement_scheduling",
        mode=mode,
        topology=topology,
        workload={"demands": demands},
        protocols=rng.choice([{}, {}, {"routes": 1}, {"most": 1}]),
        hardware={
            "capabilities": [{"fidelity": 0.98, "rate": "100 Hz"}],
            "communication_time": rng.choice(["200 ms", "2 s"]),
        },
    )


KINDS = {ask.__name__: ask for ask in (wan, fabric, training, sharding, experts, gossip, quantum)}
