"""Random requests for memories as a loss network: read `traffic`, `loss_network`, `evaluate`."""
