"""Formats a gain or a loss: as a percentage below 2x, and as a factor from there on."""

FACTOR_FROM = 2.0
"""Ratio from which a gain is a factor rather than a percentage."""
NEGLIGIBLE = 0.001
"""Relative difference below which no percentage is given."""


def gain_text(ratio: float) -> str:
    """Return the amount in `35 % faster`, `12 % lower` or `2.4x more`.

    `ratio` is positive: the value divided by its reference, in the quantity that the comparative
    names. `faster` and `slower` take a ratio of speeds, and `longer` takes one of times.
    """
    factor = max(ratio, 1 / ratio)
    if round(factor, 1) >= 10:
        return f"{factor:,.0f}x"
    if round(factor, 2) >= FACTOR_FROM:
        return f"{factor:.1f}x"

    share = abs(ratio - 1)
    return "under 0.1 %" if share < NEGLIGIBLE else f"{100 * share:.2g} %"


def signed_gain(ratio: float) -> str:
    """Return a ratio for a table, where no comparative follows: `+35 %`, `-60 %` or `2.4x`."""
    if abs(ratio - 1) < NEGLIGIBLE:
        return "0 %"
    if round(ratio, 2) >= FACTOR_FROM:
        return gain_text(ratio)
    if round(ratio, 2) <= 1 / FACTOR_FROM:  # A factor would read as an increase.
        return f"{100 * (ratio - 1):,.0f} %"

    sign = "+" if ratio > 1 else "-"
    return sign + gain_text(ratio)
