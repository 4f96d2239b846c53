"""Local sockets that know their peer's user, and options of TCP and UDP."""
