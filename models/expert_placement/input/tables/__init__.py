"""CSV tables as arrays; start with `layouts`, which recognises `long` and `wide` tables."""
