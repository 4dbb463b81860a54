"""Sparse `factors` of a symmetric matrix, and its `selected_inverse` on their `fronts`."""
