"""The reverse proxy, with a real nginx."""
