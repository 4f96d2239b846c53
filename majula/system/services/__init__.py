"""Start a node with the user's session."""
