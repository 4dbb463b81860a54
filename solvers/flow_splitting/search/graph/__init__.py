"""Flow splitting on general directed graphs.

Read `state` first, then the stages of a method and the algorithms that they call:

    multi_commodity  flow_lp, column_generation, path_master, flow_deviation, min_subflows_milp
    exact_paths      rerouting, single_path_milp
    equal_paths      path_set, equal_routing, equal_heuristics, equal_milp
    greedy_paths     rerouting

`clos`, `clos_items`, `clos_routing` and `clos_splitting` are the fast path for switched fabrics. On
a WAN, `latency` and `min_cost_flow` then minimise congestion and latency, and `least_capacity`
finds its upgrades. `demand`, `paths_plan` and `common/trees.py` hold the shared data structures.
"""
