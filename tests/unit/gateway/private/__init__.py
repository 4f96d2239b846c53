"""Private messages in a gateway."""
