"""Real nodes as processes, with real sockets: a folder for each feature, and `rigs` for what they share."""
