"""Majula as it is installed: wheel, sdist, systemd unit and container."""
