"""Gossip, gradient compression and wide-area training."""
