"""What is reported of a plan: `table`, `explain`, `hints`, `timeline` and `measured_on`."""
