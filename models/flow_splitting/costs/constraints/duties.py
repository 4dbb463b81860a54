"""What the operator of a fabric must see to, or the running system leaves the `constraints`."""

from collections.abc import Iterator, Sequence

from planner.models.base.readable import counted
from planner.models.constraints.rule import Rule
from planner.models.flow_splitting.costs.constraints.kinds import is_cap, is_headroom
from planner.models.flow_splitting.view import View


def duties(view: View, rules: Sequence[Rule]) -> Iterator[tuple[str, str]]:
    """Yield a label and a sentence for paced links, hashed flows and failures."""
    limits = [
        f"the {counted(rule.matrix.nnz, 'link')} of `{rule.name}` to {100 * rule.upper:g} %"
        for rule in rules
        if is_headroom(rule.constraint) and rule.upper < 1 and rule.matrix.nnz
    ]
    if limits:
        text = f"Routes do not pace: limit this traffic on {', and on '.join(limits)} of the rate."
        yield "pacing", f"{text} All times assume that."

    if view.may_hash and (quotas := [f"`{rule.name}`" for rule in rules if is_cap(rule)]):
        text = f"Hashed flows meet {', '.join(quotas)} only in the mean, so a real hash may not."
        yield "quota", f"{text} `workload.routes: per_target` pins every flow."

    if view.limits_traffic:
        yield "failover", "If a link fails, rerouted flows may violate `constraints` on `traffic`."
