"""Finds the result of one case in a worker, from the cheapest source that is valid.

The sources are tried in this order:

1. The result that another version of the planner stored, if it still passes verification.
2. The plan and certificate of a case that is equal up to names.
3. Those of the neighbouring case in the sweep, if they are optimal here too.
4. A search by the case's method.

Steps 2 and 3 are *offers*: the result of another case, the *donor*, is verified on this instance,
and used only if a search would do no better. If an earlier worker died during step 4, its best
answer (`task.rescued`) takes the place of the search.
"""

import contextlib
import time
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import Any

from planner.api.request import Request, choose_method, prepared, variants
from planner.api.running import Finished, run_method
from planner.api.solve import solve_loaded
from planner.api.sources import best_suited
from planner.catalog import get
from planner.catalog.problem import resolve
from planner.models.base.errors import AuditError, InputError
from planner.models.base.instance import Instance
from planner.models.constraints.fields import constraints_of, without_constraints
from planner.results.result import Result
from planner.results.verify import verify
from planner.solvers.contract import Method, Run
from planner.studies.definition.cases import Base
from planner.studies.running.batch import BEGUN, ENDED, Batch, Donor, Task
from planner.studies.running.offers import Offer
from planner.studies.storage.rows import Origin, unpack

_MAX_SHARED_SEARCHES = 8
_relaxed_searches: dict[object, Finished] = {}
"""The latest searches of this worker without `constraints`, across its batches."""


def solve_task(
    batch: Batch, task: Task, offers: dict[bytes, Offer], run: Run
) -> tuple[Result, Origin]:
    """Return the verified result of a task, and its source.

    `offers` caches the results of other cases, keyed by their packed form.
    """
    try:
        return _find_result(batch, task, offers, run)
    except AuditError:
        if task.rescued is None or task.rescued.answer.plan is None:
            raise

    # A rescued answer has failed verification. Its bound may be for an instance that the dead
    # worker had prepared further than this one, so the plan is tried again without the bound.
    note = "The bound of the stopped search failed verification, and was dropped."
    answer = replace(task.rescued.answer, certificate=None, solver_bound=None, solver=None)
    answer = replace(answer, notes=(*answer.notes, note))
    task = replace(task, rescued=replace(task.rescued, answer=answer))
    return _find_result(batch, task, offers, run)


def _find_result(
    batch: Batch, task: Task, offers: dict[bytes, Offer], run: Run
) -> tuple[Result, Origin]:
    base = batch.bases[task.base]
    start = time.perf_counter()

    # Step 1: the stored result.
    stored = _try_unpack(task.stored, base)
    if stored is not None and verify(stored):
        return stored, "rechecked"

    unprepared, method_name, request = batch.load(task, run.listener)
    # A problem may allow several kinds of plan, each of which is searched on its own instance.
    first_kind, *other_kinds = _instances_by_plan_kind(unprepared, task, batch.budget.time_limit)
    instance = prepared(first_kind, batch.budget.time_limit)
    load_seconds = time.perf_counter() - start

    def try_offer(donor: Donor | None) -> Result | None:
        if donor is None or task.rescued is not None:
            return None
        # A certificate covers one instance. It is not enough if the search would solve several:
        # one for each kind of plan, or `_attempts` that relax defaults until there is a plan.
        if other_kinds or len(unprepared._attempts()) > 1:
            return None
        offer = _offer_of(donor, batch, offers)
        if offer is None:
            return None
        return offer.try_on(instance, is_equal_instance=donor is task.equal_case)

    # Step 2: the equal case.
    if (reused := try_offer(task.equal_case)) is not None:
        return reused, "offered"

    # Step 3, unless the method is quicker than checking an offer that may be rejected. An
    # `isolated` method calls native code that may not return, and so never counts as quick.
    method, note = choose_method(get(batch.problem), instance, method_name)
    if method.isolated or not method.is_quick(instance):
        if (reused := try_offer(task.neighbour)) is not None:
            return reused, "offered"

    # Step 4: the search.
    has_rules = bool(get(batch.problem).model.quantities and getattr(unprepared, "constraints", ()))

    def runner(method: Method, instance: Instance, asked: Request, **more: Any) -> Finished:
        if task.rescued is not None:
            return task.rescued
        search = partial(_run_under_deadline, method, instance, asked, run, **more)
        if previous is None and has_rules:
            return _shared_search(method, instance, asked, search)
        return search()

    options = {key: value for key, value in request.options.items() if key in method.options}
    # A repair stays close to the deployed plan, so an unfinished attempt must not take its place.
    previous = _try_unpack(task.requested_start, base)
    is_repair = previous is not None and not is_stopped_search(previous, instance.sha256())
    if not is_repair:
        previous = _try_unpack(task.previous, base) or previous

    # Preparation may have fixed a default that a later attempt would relax.
    has_lost_attempts = len(instance._attempts()) < len(first_kind._attempts())
    has_other_instances = bool(other_kinds) or has_lost_attempts

    # For a repair, and for each of several instances, `solve_loaded` picks the method itself.
    result = solve_loaded(
        unprepared if has_other_instances else instance,
        method_name,
        replace(request, options=options),
        previous=previous if previous and previous.has_plan else None,
        load=load_seconds,
        picked=None if has_other_instances or is_repair else (method, note),
        runner=runner,
        may_continue=task.rescued is None,  # No further method runs after a rescued answer.
    )
    return result, "solved"


def is_stopped_search(result: Result, instance_sha256: str) -> bool:
    """Return whether a result is of a search on an instance, not a repair, that was cut short."""
    if result.stopped_by not in ("time", "interrupt"):
        return False
    methods = get(result.problem).solver.methods
    was_repair = any(method.replans and method.name == result.method for method in methods)
    return not was_repair and result.instance.sha256 == instance_sha256


def _shared_search(
    method: Method, instance: Instance, request: Request, search: Callable[[], Finished]
) -> Finished:
    """Run a search without `constraints` only once for the cases that differ only in them."""
    if constraints_of(instance) or request.budget.time_limit is not None:
        return search()

    digest = without_constraints(instance).sha256()
    key = digest, method.name, request.seed, repr(request.options), request.budget.gap
    if key in _relaxed_searches:
        return replace(_relaxed_searches[key], seconds=0.0, build=None)

    finished = search()
    if finished.answer.stopped_by is None:
        if len(_relaxed_searches) >= _MAX_SHARED_SEARCHES:
            del _relaxed_searches[next(iter(_relaxed_searches))]
        _relaxed_searches[key] = finished
    return finished


def _run_under_deadline(
    method: Method, instance: Instance, request: Request, run: Run, **more: Any
) -> Finished:
    """Run a method between the two reports by which the parent process enforces the time limit."""
    # Import the method first, so that a worker's first case has as much time as its others.
    with contextlib.suppress(ImportError):
        resolve(method.entry)

    run.report(BEGUN)
    try:
        return run_method(method, instance, request, within=run, **more)
    finally:
        run.report(ENDED)


def _instances_by_plan_kind(
    instance: Instance, task: Task, time_limit: float | None
) -> list[Instance]:
    """Return an instance for each kind of plan to search; for a rescued plan, only its own."""
    if task.rescued is None or task.rescued.answer.plan is None:
        return list(variants(instance, task.method).values())

    # The lost worker may have been in any attempt, and only its plan shows in which.
    plan = task.rescued.answer.plan
    candidates = []
    for attempt in instance._attempts():
        likeliest_instance = next(attempt._preparations_for(plan))
        candidates.append(variants(attempt, task.method).get(plan.kind, likeliest_instance))
    if len(candidates) == 1:
        return candidates

    start = time.perf_counter()
    ready = [prepared(each, time_limit, time.perf_counter() - start) for each in candidates]
    return [best_suited(ready, plan)]


def _offer_of(donor: Donor, batch: Batch, offers: dict[bytes, Offer]) -> Offer | None:
    """Return a donor's result as an offer, through the cache; `None` if it is unreadable."""
    if donor.document not in offers:
        result = _try_unpack(donor.document, batch.bases[donor.base])
        if result is None:
            return None
        offers[donor.document] = Offer(donor.name, result)
    return offers[donor.document]


def _try_unpack(document: bytes | None, base: Base) -> Result | None:
    """Return a packed result; `None` if there is none, or this version cannot read it."""
    if document is None:
        return None
    try:
        return unpack(document, base.read)
    except InputError:
        return None
