"""The evaluator's parts: `groups`, `collectives`, `accounting`, `violations` and `warnings`."""
