"""Numerical linear algebra of weighted graph Laplacians.

Read `matrices` first, then `eigenvalues`, `mixing` and `resistances/`. On large graphs these use
`factorisation/`. Where `fill_in` predicts dense factors, they use the `symmetries` that
`colour_refinement` finds.
"""
