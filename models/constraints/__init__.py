"""The field `constraints`: a user's linear limits on the quantities of a plan.

Terms of this package:

- A *quantity* is a vector that a plan determines, such as the rate of each edge. A problem declares
  its quantities in `evaluation/quantities.py`. Each number of the vector is an *entry*.
- A *cell* gives an entry one *label* in each *column*, such as the names of a worker and its peer.
- A *constraint* is the record that the user writes. It is *off* if all its limits are null.
- A *rule* is a constraint that was compiled for an instance: a sparse matrix over the entries, with
  a lower and an upper limit that all its *rows* share.

Read in this order:

1. `fields`: what the user writes.
2. `selection` and `compilation`: from labels to matrices, with the input errors.
3. `rule` and `check`: whether a plan meets them.
"""
