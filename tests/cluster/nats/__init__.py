"""The bridge to NATS."""
