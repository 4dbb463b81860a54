"""What a user writes; `former` holds the switches that keep earlier releases' behaviour."""
