"""The method `local_search`: a start within the load cap, the objective's search, the bound."""

from dataclasses import replace

import numpy as np

from planner.models.base.arrays import IntArray
from planner.models.expert_placement import costs
from planner.models.expert_placement.certificate import FanOutCertificate
from planner.models.expert_placement.plan import into_slots
from planner.models.expert_placement.proofs.peaks import least_peaks, slot_weights
from planner.models.expert_placement.proofs.pinned import pin_shortage
from planner.models.expert_placement.proofs.shortage import overload
from planner.models.expert_placement.proofs.staying import fan_out_bound, levels
from planner.models.expert_placement.view import View, holdings
from planner.solvers.contract import Answer, Part, Run
from planner.solvers.expert_placement.answers import answer_of, effort, impossible, method, switch
from planner.solvers.expert_placement.labels import Symmetry, relabelled
from planner.solvers.expert_placement.load import swaps
from planner.solvers.expert_placement.pins import slot_mask
from planner.solvers.expert_placement.traffic.bounds import Windows
from planner.solvers.expert_placement.traffic.caps import Cap
from planner.solvers.expert_placement.traffic.chain import Chain, dealt, rounded, shrunk
from planner.solvers.expert_placement.traffic.fan_out import partitioned
from planner.solvers.expert_placement.traffic.links import kicked, link_cost, relieved

SWEEPS = 60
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
    shrinks, sdp = switch(run, "shrinkage"), switch(run, "sdp")
    if shrinks is None:
        shrinks = view.evaluation is not None and view.experts >= 32
    part, stopped = _share(run, 0.7), None
    if view.layers > 1 and view.gpus > 1:
        counts = view.profile.transitions
        if shrinks:
            early = _share(part, 0.5)
            counts = np.array([each if early.stopping() else shrunk(each) for each in counts])
            stopped = early.stopping()
        counts = levels(single)[0].padded(counts)
        chain = Chain(counts, view.distance, Symmetry.of(view), caps, allowed)
        home = _searched(single, chain, home, effort(run), part)
    stopped, placed = stopped or part.stopping(), into_slots(view, home)
    answer = answer_of(view, relabelled(view, _copied(view, placed) if view.has_copies else placed))
    answer = replace(answer, notes=(_SHRUNK,) * shrinks)
    run.report(
        "search", answer=replace(answer, certificate=Windows(view, Part(run, 0)).certificate())
    )
    # The eigenvalues are computed here, for the certificate, and in its re-check.
    part = _share(run, 0.35)
    windows = Windows(view, part)
    stopped, begun = stopped or part.stopping(), run.elapsed()
    proof = windows.certificate()
    run.reserve += run.elapsed() - begun
    part = _share(run, 0.7)
    if sdp is not False and (answer.objective or 0) > proof.bound * (1 + run.budget.gap):
        run.report("bound", answer=replace(answer, certificate=proof), bound=proof.bound)
        if windows.tighten(part, at_any_size=bool(sdp)):
            proof = windows.certificate()
    return replace(answer, certificate=proof, stopped_by=stopped or part.stopping())


def drafted(view: View, run: Run) -> IntArray:
    """Return [L, G, c] for `affinity` after a few sweeps, heedless of the load cap."""
    counts = levels(_without_copies(view))[0].padded(view.profile.transitions)
    chain = Chain(counts, view.distance, Symmetry([]))
    placed = into_slots(view, rounded(chain.shares(6, run.rng("draft"), _share(run, 0.25))))
    return _copied(view, placed) if view.has_copies else placed


def _without_copies(view: View) -> View:
    if not view.has_copies:
        return view
    single = replace(view, slots=-(-view.experts // view.gpus), has_copies=False)
    # Pins may need the slots of the replicas on some GPUs.
    return replace(single, slots=view.slots) if pin_shortage(single) else single


def _share(run: Run, share: float) -> Run:
    left = run.remaining()
    return Part(run, None if left is None else share * left)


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
    proof, stopped = FanOutCertificate(bound=fan_out_bound(view)), None
    steps = int(effort(run) * np.clip(4000 // view.layers, view.width // 2, 8 * view.width))
    allowed = slot_mask(view)
    for layer in range(view.layers):
        if run.stopping():
            break
        part = _share(run, 1 / (view.layers - layer + 1))
        cap = caps[layer] if caps else None
        pins = None if allowed is None else allowed[layer]
        home[layer] = partitioned(view, layer, home[layer], cap, pins, steps, part)
        stopped = stopped or part.stopping()
    answer = answer_of(view, relabelled(view, into_slots(view, home)), proof)
    return replace(answer, stopped_by=stopped)


def _searched(view: View, chain: Chain, start: IntArray, factor: float, run: Run) -> IntArray:
    """Return the best of several annealed starts, improved; `start` keeps the caps."""
    rng, size = run.rng("chain"), view.layers * view.width
    found: list[IntArray] = []
    can_stage = 1 < view.nodes < view.gpus and not np.ptp(np.bincount(view.node))
    fewest = 2 if can_stage or chain.allowed is not None else 1
    for attempt in range(max(round(factor * min(8000 / size, size / 8)), fewest)):
        if found and run.stopping():
            break
        if attempt % 2:
            home = chain.annealed(SWEEPS, rng, run)
        elif can_stage:
            home = _staged(view, chain, rng, run)
        else:
            home = replace(chain, allowed=None).annealed(SWEEPS, rng, run)
        if chain.allowed is not None:
            home = _pinned(view, chain, home)
        for layer, cap in enumerate(chain.caps or ()):
            prices = chain.prices(home, layer, np.arange(view.width), np.arange(view.gpus))
            kept = cap.enforced(home[layer], prices)
            home[layer] = start[layer] if kept is None else kept
        found.append(chain.descend(home, run))
    if view.fields.objective == "max_link":
        sweeps = max(round(factor * min(30_000 / size, 10)), 1)
        found = [relieved(chain, home, sweeps, run) for home in found]
        best = min([*found, start], key=lambda home: link_cost(chain, home))
        return kicked(chain, best, int(factor * min(size**2 / 12, 200, 1e5 / size)), rng, run)
    best = min([*found, start], key=chain.cost)
    kicks = int(factor * min(size**2 / 4, 1000 if chain.caps else 4000))
    # Losses pay only where every GPU of every layer gets enough kicks to recover from them.
    chain.iterate(best, kicks, 0.5 * min(kicks / (80 * view.layers * view.gpus), 1), rng, run)
    return best


def _pinned(view: View, chain: Chain, home: IntArray) -> IntArray:
    """Return homes within the pins: GPUs are renumbered to suit them, then experts move."""
    assert chain.allowed is not None
    misplaced = np.zeros((view.gpus, view.gpus))
    tokens = slot_weights(view) + 1
    np.add.at(misplaced, home, ~chain.allowed * tokens[:, :, None])
    home = Symmetry.of(replace(view, allowed=None)).best(misplaced)[home]
    for layer, allowed in enumerate(chain.allowed):
        prices = chain.prices(home, layer, np.arange(view.width), np.arange(view.gpus))
        home[layer] = dealt(prices, allowed)
    return home


def _staged(view: View, chain: Chain, rng: np.random.Generator, run: Run) -> IntArray:
    """Return homes from a placement on nodes, and then one on the GPUs of each node."""
    outer, gpus = Chain.uniform(chain.counts, view.nodes), view.gpus // view.nodes
    node = outer.descend(outer.annealed(SWEEPS, rng, run), run)
    home, layer = np.empty_like(node), np.arange(view.layers)[:, None]
    for each in range(view.nodes):
        own = np.nonzero(node == each)[1].reshape(view.layers, -1)
        counts = chain.counts[layer[:-1, None], own[:-1, :, None], own[1:, None]]
        home[layer, own] = each * gpus + Chain.uniform(counts, gpus).annealed(SWEEPS, rng, run)
    return home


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
