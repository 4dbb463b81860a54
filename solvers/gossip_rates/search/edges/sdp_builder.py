"""The model of `planner.formulate`: the SDP on the links that the default search keeps."""

from planner.solvers.gossip_rates.formulation.builder import sdp_builder
from planner.solvers.gossip_rates.search.edges.subgraphs import by_newton
from planner.solvers.gossip_rates.search.exact.linear_rows import LinearRowSolver

SDP = sdp_builder(by_newton, LinearRowSolver)
