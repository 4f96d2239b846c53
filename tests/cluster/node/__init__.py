"""How a node starts, runs and stops, in each layout."""
