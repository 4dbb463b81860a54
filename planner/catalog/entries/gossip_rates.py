"""Catalog entry of gossip rates."""

from planner.catalog.problem import Problem

PROBLEM = Problem(
    name="gossip_rates",
    title="Gossip rates for decentralised training",
    summary="Choose how often each link averages, for the fewest messages or the least time.",
    task="networks",
    schema_version=2,
    models="planner.models.gossip_rates",
    solvers="planner.solvers.gossip_rates",
    expand="planner.models.gossip_rates.input.expand:expand",
    combinatorial=False,
    scenarios={
        "link_losses": "planner.models.gossip_rates.variants.scenarios:link_losses",
        "node_losses": "planner.models.gossip_rates.variants.scenarios:node_losses",
    },
    from_table="planner.models.gossip_rates.reporting.from_table:from_table",
    formulations={"sdp": "planner.solvers.gossip_rates.search.edges.sdp_builder:SDP"},
    array_form="planner.models.gossip_rates.array_form:EdgeValues",
    labelled="planner.formats.gossip_rates.gossip.labelled",
    main_exports={"peer-probabilities": "peers.json", "gossip-schedule": "schedule.json"},
    instances="instances/gossip_rates",
    shortfalls={"gossip-over-capacity": "overloads a link"},
)
