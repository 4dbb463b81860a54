"""What `planner train` adds to a solve: the summary of a plan, and variants of its question."""

from collections.abc import Iterator
from dataclasses import replace

from planner.api.training.advice.fewest_gpus import enlarged
from planner.api.training.command import exact_tokens
from planner.api.training.question import Question, read_prices, read_tokens
from planner.api.training.stored import question_of, question_to_change, summary_of
from planner.api.training.summary.key_metrics import summarised_instance
from planner.api.training.summary.outline import outline
from planner.api.training.summary.records import TrainingSummary
from planner.catalog import get
from planner.loading.shared.gpus import check_precision, read_gpus
from planner.models.base.errors import CapabilityError
from planner.results.outdated import below_banner
from planner.results.result import Result
from planner.results.wording import GIVEN
from planner.service.bodies import Imported
from planner.service.solves import Solved
from planner.service.training import instance_file
from planner.service.training_bodies import Summary, Variant


def summary(solved: Solved) -> Summary | None:
    """Return the training summary of a result, if it has one."""
    result = below_banner(solved.result())
    instance = summarised_instance(result)
    training = summary_of(result)
    if instance is None or training is None:
        return None

    asked = question_to_change(result, instance)
    can_launch = result.value and not result.violations and not training.launch_refusal
    file = get(result.problem).main_exports.get(instance.launch_format)
    return Summary(
        outline=outline(training),
        launch=(instance.launch_format, file) if file and can_launch else None,
        remedies=list(map(instance_file, _remedied(asked, training))) if asked else [],
        arguments=_arguments(asked) if asked and asked.gpus else None,
    )


def variant(solved: Solved, body: Variant) -> Imported:
    """Return the instance of a result with other GPUs, batch, tokens and price."""
    result = solved.result()
    asked = _question(result)
    if asked is None or not asked.gpus:
        raise CapabilityError("this is no training job on usual nodes. Send `changes` instead.")
    gpus = read_gpus(body.gpus)

    # The diagnosis of a user's configuration pins its layout in `search`; a variant is free again.
    if result.method == GIVEN:
        kept = [(path, value) for path, value in asked.changes if not path.startswith("search.")]
        asked = replace(asked, overrides=kept)

    check_precision(gpus, asked.instance().view.training.precision)
    tokens = read_tokens(body.tokens) if body.tokens else body.tokens
    job = {"global_batch": body.batch, "tokens": tokens}
    price = None if body.price is None else read_prices(body.price)
    return instance_file(replace(asked.on(gpus).with_job(job), price=price))


def _remedied(asked: Question, training: TrainingSummary) -> Iterator[Question]:
    """Yield the question after each change that the summary suggests."""
    for remedy in training.remedies:
        if training.enough and remedy.adds_gpus:
            yield enlarged(asked, asked.instance(), training.enough)
        else:
            yield asked.unpinned(remedy.unpinned).with_job(remedy.job)


def _question(result: Result) -> Question | None:
    instance = summarised_instance(result)
    return None if instance is None else question_of(result, instance)


def _arguments(asked: Question) -> Variant:
    """Return the current values of the arguments that `variant` can change."""
    instance = asked.instance()
    job = instance.view.training
    prices = (
        f"{cluster.gpu.name}={cluster.price:g}"
        for cluster in instance.clusters
        if cluster.price is not None
    )
    return Variant(
        gpus=",".join(map(str, asked.gpus)),
        batch=job.global_batch,
        tokens=job.tokens and exact_tokens(job.tokens),
        price=",".join(prices) or None,
    )
