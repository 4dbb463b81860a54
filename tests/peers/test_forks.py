"""Holmes, Megatron-DeepSpeed and FlagScale run what is exported for them as it was planned.

Their checkouts are named by the variables of the suite `forks` in environments.toml.
"""

import json
import os
import random
from pathlib import Path

import pytest
from fork_plans import FOR_DEEPSPEED, LLAMA, TINY, exportable, placed, two_clusters, two_sites

import planner as pl
from planner.formats.frameworks.launch.ranks import Launch
from planner.results.instance import reload_instance

pytest.importorskip("deepspeed")

WORKERS = {
    "holmes": ("HOLMES", "fork_holmes.py"),
    "deepspeed-pipeline": ("MEGATRON_DEEPSPEED", "fork_deepspeed.py"),
    "flagscale": ("FLAGSCALE", "fork_flagscale.py"),
}
GPT = {"rope_share": 0, "norm": "layer", "activation": "gelu"} | dict.fromkeys(
    ("qkv_bias", "attention_output_bias", "feed_forward_bias"), True
)
MODELS = {
    "llama": LLAMA,
    "grouped": LLAMA | {"key_value_heads": 2},
    "gpt": TINY | {"sequence": 32, "positions": 32, "gated": False, "tied": True, "settings": GPT},
}
PLANS = 4
"""Random plans for each fork and model."""
STEPS = 4
LOSS_ERROR = 3e-3
"""Relative; layouts round differently in bfloat16. Corrupted activations give 0.12."""


@pytest.fixture
def reports(run_worker):
    """Return a function that gives files to a worker, and returns the reports of their ranks."""

    def read(worker, paths):
        run_worker(worker, *paths)
        found = [json.loads(Path(f"{path}.report").read_text()) for path in paths]
        errors = [
            f"{path}: {x['error']}" for path, x in zip(paths, found, strict=True) if "error" in x
        ]
        assert not errors, "\n".join(errors)
        return [each["ranks"] for each in found]

    return read


def worker_of(format):
    variable, worker = WORKERS[format]
    if variable not in os.environ:
        pytest.skip(f"needs {variable}")
    return worker


class Job:
    """A result that is exported into a folder of its own, and described for a worker."""

    def __init__(self, result, format, folder, *, steps=STEPS, further=()):
        folder.mkdir(exist_ok=True)
        self.export = pl.export(result, format, folder / "config.json")[0]
        self.launch = Launch(result, reload_instance(result, None), "The test")
        ranks = list(self.launch.ranks())
        last_ranks = {rank.stage: at for at, rank in enumerate(ranks)}
        self.ranks = dict(enumerate(ranks)) if steps else {x: ranks[x] for x in last_ranks.values()}
        described = {
            "export": str(self.export),
            "clusters": [rank.cluster for rank in ranks],
            "layers": [stage.layers for stage in result.plan.stages],
            "ranks": list(self.ranks),
            "steps": steps,
            # `NullTokenizer` adds a token.
            "further": ["--vocab-size", str(self.launch.model.vocabulary - 1), *further],
        }
        self.path = folder / "job.json"
        self.path.write_text(json.dumps(described))

    def check(self, reports, number_format="bf16"):
        """Compare what each rank has read and built with the plan."""
        plan, model, layout = self.launch.plan, self.launch.model, self.launch.layout()
        for rank, report in zip(self.ranks.values(), reports, strict=True):
            stage, args = plan.stages[rank.stage], report["args"]
            expected = {
                "tensor_model_parallel_size": stage.tensor,
                "data_parallel_size": plan.data,
                "micro_batch_size": plan.micro_batch,
                "global_batch_size": layout.global_batch,
                "seq_length": self.launch.sequence,
                "sequence_parallel": layout.recipe.sequence_parallel and stage.tensor > 1,
                number_format: True,
                "padded_vocab_size": model.vocabulary,
                "untie_embeddings_and_output_weights": not model.tied,
            }
            assert {name: args[name] for name in expected} == expected
            place = rank.stage, rank.replica, rank.tensor_rank
            assert (report["stage"], report["replica"], report["tensor_rank"]) == place
            assert report["layers"] == stage.layers
            assert report["matrices"] * stage.tensor == stage.layers * matrices_of_a_layer(model)
            assert report["is_recomputed"] == (stage.recompute == "full")
            if "is_flash" in report:  # FlagScale leaves the choice to Transformer Engine.
                is_forced = args.get("num_key_value_heads", model.heads) < model.heads
                assert report["is_flash"] == (layout.recipe.flash_attention or is_forced)


def matrices_of_a_layer(model):
    heads = 2 * (model.heads + model.effective_key_value_heads) * model.effective_head_size
    return model.hidden * (heads + (2 + model.gated) * model.effective_feed_forward)


def random_jobs(format, model, folder):
    """Yield the first of some seeded random plans, of 2 to 4 ranks, that are not refused."""
    draw, count = random.Random(f"{format} {model}"), 0
    while count < PLANS:
        training = {
            name: draw.random() < 0.5
            for name in ("sequence_parallel", "overlap_gradients", "flash_attention")
        }
        fabrics = draw.choice([("ib", "ib"), ("east", "west")])
        instance = two_clusters(
            MODELS[model], fabrics, gradient_bytes=draw.choice([2, 4]), **training
        )
        clusters = draw.choice(["aa", "ab", "ba", "aab", "abb", "aba", "bbaa"]) if count else "a"
        cuts = sorted(draw.sample(range(1, TINY["layers"]), len(clusters) - 1))
        layers = [
            end - start for start, end in zip([0, *cuts], [*cuts, TINY["layers"]], strict=True)
        ]
        tensors, data = [draw.choice([1, 2, 4]) for _ in clusters], draw.choice([1, 2])
        plan = placed(
            clusters,
            layers,
            tensors,
            data=data,
            micro_batch=draw.choice([1, 2]),
            recompute=draw.choice(["none", "selective", "full"]),
            sharding=draw.choice(["none", "optimizer"]),
        )
        if not 2 <= data * sum(tensors) <= 4:
            continue
        try:
            yield Job(pl.evaluate(instance, plan), format, folder / f"plan{count}")
        except pl.CapabilityError:
            continue
        count += 1


def reference(format, model, folder):
    """Return the job on one rank; Holmes needs a rank for each group of queries."""
    tensor = MODELS[model].get("key_value_heads", 1) if format == "holmes" else 1
    instance = two_clusters(MODELS[model], **FOR_DEEPSPEED if "deepspeed" in format else {})
    return Job(pl.evaluate(instance, placed("a", [TINY["layers"]], tensor)), format, folder)


def have_equal_norms(ranks):
    """Return whether the ranks of each tensor group have the same weights in their norms."""
    return all(x["norms"] == ranks[at - x["tensor_rank"]]["norms"] for at, x in enumerate(ranks))


@pytest.mark.parametrize("model", MODELS)
@pytest.mark.parametrize("format", WORKERS)
def test_random_plans_train_like_one_rank(format, model, reports, tmp_path):
    worker = worker_of(format)
    jobs = [reference(format, model, tmp_path / "one"), *random_jobs(format, model, tmp_path)]
    found = reports(worker, [job.path for job in jobs])
    expected = found[0][-1]["losses"]
    assert expected[-1] < 0.85 * expected[0]
    for job, ranks in zip(jobs, found, strict=True):
        job.check(ranks)
        assert ranks[-1]["losses"] == pytest.approx(expected, rel=LOSS_ERROR), job.path
        assert have_equal_norms(ranks), job.path


@pytest.mark.parametrize("format", WORKERS)
def test_a_plan_with_a_v100_trains_in_fp16_like_one_rank(format, reports, tmp_path):
    """One old GPU decides the number format of all ranks."""
    is_deepspeed = format == "deepspeed-pipeline"
    training = FOR_DEEPSPEED if is_deepspeed else {}
    instance = two_clusters(MODELS["gpt"], flash_attention=False, **training)
    instance["clusters"][1]["gpu"] = {"base": "H100", "name": "V100"}
    plans = {"one": placed("b", [6]), "mixed": placed("ab", [3, 3], data=2)}
    # Megatron-LM skips steps until its first loss scale, 2**32, has fallen far enough.
    further = [] if is_deepspeed else ["--initial-loss-scale", "1024"]
    jobs = [
        Job(pl.evaluate(instance, plan), format, tmp_path / name, further=further)
        for name, plan in plans.items()
    ]

    (alone,), ranks = reports(worker_of(format), [job.path for job in jobs])
    jobs[1].check(ranks, number_format="fp16")
    assert alone["losses"][-1] < 0.85 * alone["losses"][0]
    assert ranks[-1]["losses"] == pytest.approx(alone["losses"], rel=LOSS_ERROR)


QUESTIONS = [
    {"model": "llama-2-7b", "gpus": "H100:16"},
    {"model": "llama-2-13b", "gpus": "H100:16,A100-80G:16"},
    {"model": "llama-2-13b", "cluster": "sites.json"},
    {"model": "llama-2-70b", "gpus": "H100:32,A100-80G:32"},
]


@pytest.mark.parametrize("format", WORKERS)
def test_solved_plans_are_read_as_planned(format, reports, tmp_path, monkeypatch):
    """The plan of `train`, or that of the one further solve which its refusal asks for."""
    worker, jobs = worker_of(format), []
    monkeypatch.chdir(tmp_path)
    Path("sites.json").write_text(json.dumps(two_sites(2)))
    for number, question in enumerate(QUESTIONS):

        def train(method, overrides, question=question):
            asked = {"batch": 128, "sequence": 4096, "gap": 0.1, "overrides": overrides}
            return pl.train(**question, **asked, method=method).result

        result = exportable(train, format, tmp_path / "trial.json")
        jobs.append(Job(result, format, tmp_path / f"plan{number}", steps=0))
    for job, ranks in zip(jobs, reports(worker, [job.path for job in jobs]), strict=True):
        job.check(ranks)
        clusters = [rank.cluster for rank in job.launch.ranks()]
        has_two_sites = {"east", "west"} <= set(clusters)
        for report in ranks:
            if format == "flagscale":
                assert report["args"]["hetero_use_cpu_communication"] == has_two_sites
            for members, network in report.get("groups", ()):
                crosses = has_two_sites and len({clusters[at] for at in members}) > 1
                assert network == ("Socket" if crosses else "IB")
            assert report.get("gradient_network", "IB") == "IB"


def test_holmes_leaves_gradients_to_each_clusters_network(reports, tmp_path):
    """The first cluster has only Ethernet, which must not be forced on the second."""
    result = pl.evaluate(two_clusters(fabrics=(None, "ib")), placed("ab", [2, 4], data=2))
    job = Job(result, "holmes", tmp_path, steps=0)
    (ranks,) = reports(worker_of("holmes"), [job.path])
    assert [report["gradient_network"] for report in ranks] == ["", ""]
    assert [[2, 3], "IB"] in ranks[1]["groups"]
    assert [[1, 3], "Socket"] in ranks[1]["groups"]


def test_sequence_parallelism_is_wrong_in_megatron_deepspeed(reports, tmp_path):
    """Why it is refused: turning off the partitioning of activations is not enough."""
    format = "deepspeed-pipeline"
    worker, result = (
        worker_of(format),
        pl.evaluate(two_clusters(**FOR_DEEPSPEED), placed("aa", [3, 3], 2)),
    )
    jobs = [Job(result, format, tmp_path / "exported")]
    jobs += [Job(result, format, tmp_path / x, further=["--sequence-parallel"]) for x in "ab"]
    whole = {"pipeline": {"pipe_partitioned": False, "grad_partitioned": False}}
    jobs[2].export.write_text(json.dumps(json.loads(jobs[2].export.read_text()) | whole))
    exported, partitioned, unpartitioned = reports(worker, [job.path for job in jobs])
    assert partitioned[-1]["losses"][-1] > 1.1 * exported[-1]["losses"][-1]
    assert have_equal_norms(exported)
    assert not have_equal_norms(unpartitioned)


def test_deepspeed_passes_activations_intact(reports, tmp_path):
    """DeepSpeed alone: two stages of two tensor ranks, and of two replicas."""
    instance, paths = two_clusters(**FOR_DEEPSPEED), []
    for name, tensor, data in (("tensor", 2, 1), ("sequence", 2, 1), ("data", 1, 2)):
        result = pl.evaluate(instance, placed("aa", [3, 3], tensor, data=data))
        config, arguments = pl.export(result, "deepspeed-pipeline", tmp_path / name)
        if name == "sequence":
            arguments.write_text(f"--sequence-parallel {arguments.read_text()}")
        paths.append(config)
    tensor, sequence, data = reports("deepspeed_pipeline.py", paths)

    def are_intact(ranks, sent, received):
        return [x[sent] for x in ranks[:2]] == [x[received] for x in ranks[2:]]

    for pair in (("output", "input"), ("output_gradient", "input_gradient")):
        assert are_intact(tensor, *pair)
        assert are_intact(data, *pair)
        assert not are_intact(sequence, *pair)
    # Gradients are reduced to their owners, as priced; only scalars are all-reduced.
    assert max(rank["all_reduced"] for rank in data) <= 2
