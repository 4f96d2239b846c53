"""Changes of a running node's configuration."""
