"""What a user writes.

Read `fields` (the job) and `machines` (the hardware) first. `graph_fields`, `measurement_fields`
and `pipeline_plan` are further schemas. `expand` and `defaults` fill them in, and `frameworks` has
the rules of each framework. `former` holds the switches that keep earlier releases' behaviour.
"""
