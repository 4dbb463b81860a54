"""The instance of training over wide-area links: a model, a link and the schedules to choose."""

from collections.abc import Iterator

from planner.models.base.defaults import Default
from planner.models.base.errors import Issue
from planner.models.wan_training.fields import Fields
from planner.models.wan_training.plan import count_variants
from planner.models.wan_training.validation import find_issues

USUAL_LATENCY = 0.01
"""Seconds of a round trip over 1,000 km of fibre, which each all-reduce is assumed to take."""
_USUAL_LATENCY_WORDS = f"{1e3 * USUAL_LATENCY:g} ms, a round trip over 1,000 km of fibre"


class WanTraining(Fields):
    """Choose how often, in which fragments and at what precision sites synchronise a model.

    The objective `required_bandwidth` is the minimum bandwidth that reaches `target_utilisation`.
    The objective `utilisation` is the fraction of time spent computing at `link.bandwidth`. Ties
    are broken by memory overhead, then period, then staleness.
    """

    _defaults = (
        Default(path="link.latency", value=lambda _: USUAL_LATENCY, meaning=_USUAL_LATENCY_WORDS),
    )

    def _question(self) -> Iterator[tuple[str, str]]:
        yield from super()._question()

        if self.link.latency == USUAL_LATENCY and not self._is_written("link.latency"):
            yield "assumed", f"`link.latency` is {_USUAL_LATENCY_WORDS}"

    def summary(self) -> str:
        """Return one line: the model, the sites and the number of variants."""
        model = self.model
        sites = len(self.link.sites) or self.link.participants
        variants = count_variants(self.choices)
        noun = "variant" if variants == 1 else "variants"
        return (
            f"{model.parameters:.4g} parameters in {model.layers} layers, {sites} sites; "
            f"{variants:,} {noun}"
        )

    def cross_check(self) -> Iterator[Issue]:
        """Yield errors that concern several fields; see `validation`."""
        yield from find_issues(self)
