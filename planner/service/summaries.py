"""What `planner train` adds to a solve: the summary of a plan, and variants of its question."""

from collections.abc import Iterator
from dataclasses import replace

from planner.api.evaluate import GIVEN
from planner.api.training.advice.fewest_gpus import enlarged
from planner.api.training.command import exact_tokens
from planner.api.training.question import Question, read_prices, read_tokens
from planner.api.training.stored import question_of, summary_of
from planner.api.training.summary.key_metrics import summarised_instance
from planner.api.training.summary.outline import outline
from planner.api.training.summary.records import TrainingSummary
from planner.catalog import get
from planner.loading.shared.gpus import check_precision, read_gpus
from planner.models.base.errors import CapabilityError
from planner.results.result import Result
from planner.service.bodies import Imported
from planner.service.solves import Solved
from planner.service.training import instance_file
from planner.service.training_bodies import Summary, Variant


def summary(solved: Solved) -> Summary | None:
    """Return the training summary of a result, if it has one."""
    result = solved.result()
    instance, found, asked = summarised_instance(result), summary_of(result), _question(result)
    if instance is None or found is None:
        return None
    can_launch = result.value and not result.violations and not found.launch_refusal
    file = get(result.problem).main_exports.get(instance.launch_format)
    return Summary(
        outline=outline(found),
        launch=(instance.launch_format, file) if file and can_launch else None,
        remedies=[instance_file(each) for each in _remedied(asked, found)] if asked else [],
        arguments=_arguments(asked) if asked and asked.gpus else None,
    )


def variant(solved: Solved, body: Variant) -> Imported:
    """Return the instance of a result with other GPUs, batch, tokens and price."""
    result = solved.result()
    asked = _question(result)
    if asked is None or not asked.gpus:
        raise CapabilityError("this is no training job on usual nodes. Send `changes` instead.")
    gpus = read_gpus(body.gpus)
    if result.method == GIVEN:  # A diagnosed file's own layout is pinned.
        kept = [(path, value) for path, value in asked.changes if not path.startswith("search.")]
        asked = replace(asked, overrides=kept)
    check_precision(gpus, asked.instance().view.training.precision)
    job = {"global_batch": body.batch, "tokens": body.tokens and read_tokens(body.tokens)}
    price = None if body.price is None else read_prices(body.price)
    return instance_file(replace(asked.on(gpus).with_job(job), price=price))


def _remedied(asked: Question, found: TrainingSummary) -> Iterator[Question]:
    for remedy in found.remedies:
        if found.enough and not remedy.job:
            yield enlarged(asked, asked.instance(), found.enough)
        else:
            yield asked.with_job(remedy.job)


def _question(result: Result) -> Question | None:
    instance = summarised_instance(result)
    return None if instance is None else question_of(result, instance)


def _arguments(asked: Question) -> Variant:
    instance = asked.instance()
    job = instance.view.training
    prices = (f"{x.gpu.name}={x.price:g}" for x in instance.clusters if x.price is not None)
    return Variant(
        gpus=",".join(map(str, asked.gpus)),
        batch=job.global_batch,
        tokens=job.tokens and exact_tokens(job.tokens),
        price=",".join(prices) or None,
    )
