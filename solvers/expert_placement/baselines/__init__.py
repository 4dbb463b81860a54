"""Current practice and published methods: EPLB and other simple `placements`, and `exflow`."""
