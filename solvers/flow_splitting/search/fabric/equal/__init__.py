"""Equal splits on two tiers.

`equal_search` lists the stages. Their algorithms are in `insertion`, `reinsertion` and
`cpsat_stages`, which solves the `cpsat_model` over the `split_options`.
"""
