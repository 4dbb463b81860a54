"""A dual bound for baselines on small graphs: the optimal embedding of fastest mixing.

Fastest mixing maximises the algebraic connectivity lambda_2. Its dual solution embeds the nodes as
points, and bounds the objective of every plan. It thus shows how far a baseline is from the
optimum.
"""

from dataclasses import replace

from planner.models.gossip_rates.instance import GossipRates
from planner.models.gossip_rates.proofs.certificate import EmbeddingCertificate, GossipCertificate
from planner.models.gossip_rates.proofs.check import with_bound
from planner.solvers.contract import Run
from planner.solvers.gossip_rates.common.with_view import with_view
from planner.solvers.gossip_rates.search.exact import newton

MAX_EDGES = 150
"""Above this many edges a proof would take far longer than the baseline itself."""


def mixing_certificate(instance: GossipRates, run: Run) -> GossipCertificate | None:
    """Return the optimal embedding of fastest mixing; `None` if inapplicable or too costly.

    It bounds lambda_2, and with it the messages of all plans, those that drop edges included.
    """
    view = instance.view
    is_bounded = view.objective in ("fastest_mixing", "fewest_messages")
    if not is_bounded or view.is_matching or view.edges > MAX_EDGES or not view.usable.all():
        return None

    mixing = with_view(instance, replace(view, objective="fastest_mixing"))
    if newton.refuses(mixing) is not None:
        return None
    proof = newton.solve(mixing, run).certificate
    return with_bound(view, proof) if isinstance(proof, EmbeddingCertificate) else None
