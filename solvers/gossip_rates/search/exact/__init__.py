"""A primal-dual interior-point method that exploits the structure of Laplacians.

Read `programs` (the formulations), `interior_point` (the iteration) and `newton` (the driver).
`cones`, `definite_cone` and `resistance_cones` implement the constraints; `certificates` and
`polish` turn dual iterates into bounds.
"""
