"""Links between nodes, and the traffic over them."""
