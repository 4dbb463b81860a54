"""Current practice and published methods: named shardings (`fixed`) and AMSP (`amsp`)."""
