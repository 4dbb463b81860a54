"""A plan with one next hop per switch and target NIC, as a route map that a site's policy calls."""

from planner.formats.format import Format, Target

FORMAT = Format(
    name="frr-policy",
    summary="An FRR route map for each switch, which the site's own inbound policy calls.",
    problems=("flow_splitting",),
    suffixes=(".txt",),
    write="planner.formats.flow_splitting.plans.bgp_preferences:write_policy",
    check="planner.formats.flow_splitting.plans.bgp_sessions:checked_hops",
    options={
        "addresses": "file with a host and its IP address, such as `10.2.0.3/31`, on each line",
        "neighbours": "CSV file `switch,peer,neighbour` (default: `topology.interfaces`)",
        "example": "`true` makes up missing addresses and neighbours, and writes their tables too",
    },
    file_options=("addresses", "neighbours"),
    target=Target(
        program="FRR",
        loaded_in=("FRR 8.4.4", "FRR 10.7.1"),
        test="test_frr_sites.py::test_a_drained_spine_empties_and_a_failed_link_is_avoided",
        note="TCP between Linux network namespaces took the planned links. No switch ASIC was run.",
    ),
)
