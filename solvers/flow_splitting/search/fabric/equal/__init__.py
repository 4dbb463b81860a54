"""Equal splits on two tiers.

`equal_search` lists the stages. Their algorithms are in `insertion`, `reinsertion` and
`cpsat_model`.
"""
