"""Variants of instances, for studies: failure `scenarios`.

`warm_start` maps a plan and its certificate to a changed instance, with `index_map`,
`certificate_map` and `branch_tree_map`.
"""
