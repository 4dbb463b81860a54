"""A plan with one next hop per switch and target NIC, as a route map that a site's policy calls."""

from dataclasses import replace

from planner.formats.flow_splitting import frr

FORMAT = replace(
    frr.FORMAT,
    name="frr-policy",
    summary="An FRR route map for each switch, which the site's own inbound policy calls.",
    write="planner.formats.flow_splitting.plans.bgp_preferences:write_policy",
    options={name: text for name, text in frr.FORMAT.options.items() if name != "as_numbers"},
)
