"""The driver, and the instances, fits and adapters that subjects share."""
