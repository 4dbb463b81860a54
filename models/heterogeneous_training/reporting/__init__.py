"""Reports on a plan: `table`, `explain`, `sensitivity`, `hints`, `timeline` and `measured_on`."""
