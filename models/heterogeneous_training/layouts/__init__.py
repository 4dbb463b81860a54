"""Cost model 2: the layouts that `search` offers, their prices, and bounds on all of them."""
