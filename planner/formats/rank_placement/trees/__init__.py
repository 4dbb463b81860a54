"""What the importers of trees share."""
