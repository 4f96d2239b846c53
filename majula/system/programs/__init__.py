"""Other processes: start, watch and end them."""
