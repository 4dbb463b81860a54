"""The searches, by the kind of question. Each folder imports only those above it.

- `large/`: rates or weights on large graphs, with a bound.
- `exact/`: optimal rates or weights on up to a few thousand edges; the usual choice of `auto`.
- `symmetric/`: trees and symmetric graphs with a total budget.
- `rounds/`: synchronous rounds of matchings.
- `edges/`: which links to build, or to leave out.
"""
