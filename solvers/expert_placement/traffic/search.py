"""The method `local_search`: a start within the load cap, the objective's search, the bound."""

from collections.abc import Iterator
from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.expert_placement import costs
from planner.models.expert_placement.certificate import FanOutCertificate, WindowCertificate
from planner.models.expert_placement.plan import into_slots
from planner.models.expert_placement.proofs.peaks import least_peaks, slot_weights
from planner.models.expert_placement.proofs.pinned import pin_shortage
from planner.models.expert_placement.proofs.shortage import overload
from planner.models.expert_placement.proofs.staying import fan_out_bound, levels
from planner.models.expert_placement.view import View, holdings
from planner.solvers.contract import Answer, Run
from planner.solvers.expert_placement.answers import answer_of, effort, impossible, method, switch
from planner.solvers.expert_placement.labels import Symmetry, relabelled
from planner.solvers.expert_placement.load import swaps
from planner.solvers.expert_placement.pins import slot_mask
from planner.solvers.expert_placement.traffic.bounds import Windows
from planner.solvers.expert_placement.traffic.caps import Cap
from planner.solvers.expert_placement.traffic.chain import Chain, dealt, rounded, shrunk
from planner.solvers.expert_placement.traffic.fan_out import partitioned
from planner.solvers.expert_placement.traffic.restarts import further_homes, searched

FIRST_SEARCH = 0.7
"""Share of a time limit that the search may take before the bounds."""
STALE_SWEEPS = 5
"""Sweeps over all layers without a gain after which the search for `fan_out` ends."""
_SHRUNK = (
    "The search used denoised transitions to generalise to unseen tokens; the option "
    "`shrinkage=false` gives a smaller gap on the profile."
)


@method
def solve(view: View, run: Run) -> Answer:
    """Return a placement for `affinity`, `max_link` or `fan_out`, with a bound."""
    single = _without_copies(view)
    home, caps = np.tile(np.arange(single.width) // single.slots, (view.layers, 1)), None
    allowed = slot_mask(single)
    if view.fields.limits.peak_to_average is not None:
        packed = _within_cap(view, run)
        if isinstance(packed, Answer):
            return packed
        most = view.load_cap[:, None] * view.speed * (1 - 1e-13)
        home = packed
        caps = [
            Cap(loads, most[layer], None if allowed is None else allowed[layer])
            for layer, loads in enumerate(slot_weights(view))
        ]
    elif allowed is not None:
        home = np.array([dealt(np.zeros(each.shape), each) for each in allowed])
    if view.fields.objective == "fan_out":
        return _fan_out(view, home, caps, run)
    return _along_chain(view, home, caps, run)


def _along_chain(view: View, home: IntArray, caps: list[Cap] | None, run: Run) -> Answer:
    """Search from `home`, bound, and search on with the time that is left."""
    single = _without_copies(view)
    shrinks, sdp = switch(run, "shrinkage"), switch(run, "sdp")
    if shrinks is None:
        shrinks = view.evaluation is not None and view.experts >= 32

    def answer_with(home: IntArray) -> Answer:
        placed = into_slots(view, home)
        placed = relabelled(view, _copied(view, placed) if view.has_copies else placed)
        return replace(answer_of(view, placed), notes=(_SHRUNK,) * shrinks)

    run.report("start", answer=answer_with(home))
    part, stopped = run.part(FIRST_SEARCH), None
    counts = view.profile.transitions
    if shrinks:
        early = part.part(0.5)
        counts = np.array([each if early.stopping() else shrunk(each) for each in counts])
        stopped = early.stopping()
    counts = levels(single)[0].padded(counts)
    chain = Chain(counts, view.distance, Symmetry.of(view), caps, slot_mask(single))
    has_choice = view.layers > 1 and view.gpus > 1
    if has_choice:
        home = searched(single, chain, home, effort(run), part)
    stopped = stopped or part.stopping() or part.ended_by
    answer = _bounded(view, answer_with(home), sdp, run)
    answer = replace(answer, stopped_by=stopped or answer.stopped_by)
    if not has_choice:
        return answer
    return _continued(answer, map(answer_with, further_homes(single, chain, home, run)), run)


def _bounded(view: View, answer: Answer, sdp: bool | None, run: Run) -> Answer:
    """Return the answer with the window bounds; `sdp` is the option."""
    run.report(
        "search",
        answer=replace(answer, certificate=Windows(view, run.part(seconds=0)).certificate()),
    )
    # The eigenvalues are computed here, for the certificate, and in its re-check.
    part = run.part(0.35)
    windows = Windows(view, part)
    stopped, begun = part.stopping(), run.elapsed()
    proof = windows.certificate()
    run.reserve += run.elapsed() - begun
    run.report("bound", answer=replace(answer, certificate=proof), bound=proof.bound)
    part = run.part(0.6)
    if sdp is not False and (answer.objective or 0) > proof.bound * (1 + run.budget.gap):
        if windows.tighten(part, at_any_size=bool(sdp)):
            begun = run.elapsed()
            proof = windows.certificate()
            run.report("bound", answer=replace(answer, certificate=proof), bound=proof.bound)
            run.reserve += run.elapsed() - begun
        stopped = stopped or part.stopping()
    return replace(answer, certificate=proof, stopped_by=stopped)


def _continued(answer: Answer, rounds: Iterator[Answer], run: Run) -> Answer:
    """Return the answer with the best plan of as many `rounds` as a time limit allows."""
    assert isinstance(answer.certificate, WindowCertificate | FanOutCertificate)
    enough = answer.certificate.bound * (1 + max(run.budget.gap, 1e-9))
    least = answer.objective or 0.0
    while run.remaining() is not None and least > enough and not run.stopping():
        found = next(rounds, None)
        if found is None:
            break
        if found.objective is not None and found.objective < least:
            least = found.objective
            answer = replace(answer, plan=found.plan, objective=least)
            run.report("search", objective=least)
    return answer


def drafted(view: View, run: Run) -> IntArray:
    """Return [L, G, c] for `affinity` after a few sweeps, heedless of the load cap."""
    counts = levels(_without_copies(view))[0].padded(view.profile.transitions)
    chain = Chain(counts, view.distance, Symmetry([]))
    placed = into_slots(view, rounded(chain.shares(6, run.rng("draft"), run.part(0.25))))
    return _copied(view, placed) if view.has_copies else placed


def _without_copies(view: View) -> View:
    if not view.has_copies:
        return view
    single = replace(view, slots=-(-view.experts // view.gpus), has_copies=False)
    # Pins may need the slots of the replicas on some GPUs.
    return replace(single, slots=view.slots) if pin_shortage(single) else single


def _within_cap(view: View, run: Run) -> IntArray | Answer:
    """Return homes that keep the load cap, or the answer that there is without them."""
    strain = least_peaks(view) / np.maximum(view.load_cap, 1e-300)
    if strain.max() > 1 + 1e-9:
        return impossible(int(strain.argmax()))
    rows = swaps.Rows(slot_weights(view), np.tile(view.speed, (view.layers, 1)), view.slots, False)
    if (allowed := slot_mask(view)) is not None:
        rows = replace(rows, allowed=allowed.swapaxes(1, 2))
    placed = swaps.search(rows, rows.greedy(), view.load_cap, int(400 * effort(run)), run)
    over = np.flatnonzero(rows.peaks(placed) > view.load_cap)
    if not len(over):
        return costs.homes(placed, view.width)
    for layer in over.tolist():
        if not run.stopping() and overload(view, layer) is not None:
            return impossible(layer)
    ratio = (rows.peaks(placed)[over] * view.speed.sum() / rows.weights[over].sum(axis=1)).max()
    note = (
        f"No placement within the load cap was found; one exists for a cap of {ratio + 5e-06:.5f}."
    )
    return Answer(notes=(note,))


def _fan_out(view: View, home: IntArray, caps: list[Cap] | None, run: Run) -> Answer:
    proof = FanOutCertificate(bound=fan_out_bound(view))
    usual_steps = int(np.clip(4000 // view.layers, view.width // 2, 8 * view.width))
    allowed = slot_mask(view)
    rngs = [run.rng(f"layer {layer}") for layer in range(view.layers)]

    def current() -> Answer:
        return answer_of(view, relabelled(view, into_slots(view, home)), proof)

    def sweep(steps: int) -> Answer:
        stopped = None
        for layer, rng in enumerate(rngs):
            if run.stopping():
                break
            part = run.part(1 / (view.layers - layer + 1))
            cap = caps[layer] if caps else None
            pins = None if allowed is None else allowed[layer]
            home[layer] = partitioned(view, layer, home[layer], cap, pins, steps, rng, part)
            stopped = stopped or part.stopping()
        return replace(current(), stopped_by=stopped)

    def sweeps() -> Iterator[Answer]:
        stale = 0
        while stale < STALE_SWEEPS:
            before = home.copy()
            yield sweep(usual_steps)
            stale = stale + 1 if (home == before).all() else 0

    run.report("start", answer=current(), bound=proof.bound)
    answer = sweep(int(effort(run) * usual_steps))
    run.report("search", answer=answer, bound=proof.bound)
    return _continued(answer, sweeps(), run)


def _copied(view: View, placed: IntArray) -> IntArray:
    """Fill the empty slots, layer after layer, with the copies that save most.

    A copy saves its GPU's tokens the way to the expert, and they go on from there instead.
    """
    home, counts = costs.homes(placed, view.experts), view.profile.transitions
    demand = np.zeros((view.gpus, view.experts))
    for layer, slots in enumerate(placed):
        saving = view.distance[:, home[layer]] * (layer > 0)
        if layer < len(counts):
            next_one = counts[layer] / np.maximum(counts[layer].sum(axis=1, keepdims=True), 1e-300)
            onward = view.distance[:, home[layer + 1]] @ next_one.T
            saving += onward[home[layer], np.arange(view.experts)] - onward
        saving *= demand if layer else view.profile.loads[0]
        saving[holdings(slots, view.experts)] = -np.inf
        for gpu, wishes in enumerate(np.argsort(-saving, axis=1)):
            is_empty = slots[gpu] < 0
            usable = wishes if view.allowed is None else wishes[view.allowed[layer, gpu, wishes]]
            slots[gpu, is_empty] = np.resize(usable, is_empty.sum())
        if layer < len(counts):
            taken = costs.dispatch(view, demand, slots)[1]
            demand = costs.whereabouts(view, slots, taken) @ counts[layer]
    return placed
