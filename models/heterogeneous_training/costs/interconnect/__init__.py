"""The parts of `costs.network`: its `topology`, gradient `rings`, `uplinks` and a `ring_bound`."""
