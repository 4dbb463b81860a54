"""Optimal rates or weights, by a primal-dual interior-point method for Laplacians.

Read `programs` (the SDP in conic form), `interior_point` (the iteration), `iterates` (one run, with
its `incumbent`) and `newton` (the driver). `cones`, `definite_cone` and `resistance_cones`
implement the constraints; `certificates` and `polish` turn dual iterates into bounds. `by_sdp` uses
a general-purpose solver instead, and `linear_rows` solves a model that a user has extended.
"""
