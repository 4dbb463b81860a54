"""What the formulation, the searches and the baselines share.

Read `search_state`, `fabric_state`, `subflows`, then `answer`. `heuristics/` has simple routing
rules, `two_tier/` the structure of a leaf-spine step, and `edge_colouring/` routes equal flows.
"""
