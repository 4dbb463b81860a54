"""Small jobs whose launch files depend on the GPU, with plans that need no search."""

from launch_plans import job, pipeline

import planner as pl


def on_gpu(gpu, model="llama-3.2-1b", plan=(), **training):
    """Return a plan for four layers of a model on one node, whose memory never binds."""
    shape = {"architecture": model, "layers": 4}
    if model.startswith("nemotron"):
        shape["blocks"] = "ME*E"
    instance = job(shape, nodes=1, **{"framework": "megatron"} | training)
    instance["clusters"][0]["gpu"] = {"base": gpu, "memory": "4 TB"}
    result = pl.evaluate(instance, pipeline([4], **{"sharding": "optimizer"} | dict(plan)))
    assert not result.violations
    return result


def head_of(path):
    """Return the first comment of a launch file as one line."""
    lines = path.read_text().split("\n\n")[0].splitlines()
    return " ".join(line.lstrip("# ") for line in lines if line.startswith("#"))
