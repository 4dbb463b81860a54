"""What a user writes, and how it is read.

Start with `fields`. `expand` derives fields from the shared descriptions, and `former` holds the
switches that keep earlier releases' behaviour. `arrays` with their table `labels`, `routing`,
`synthetic` and `pins` read the data. `engine_support` is the table of models that engines place.
"""
