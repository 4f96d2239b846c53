"""Addresses as text, in the form of URLs (RFC 3986, 3.2.2), which nginx and the configuration use too."""


def bracketed(host: str) -> str:
    """Put an IPv6 address in brackets, and return any other host unchanged."""
    return f"[{host}]" if ":" in host else host


def join_address(host: str, port: int) -> str:
    """Return `host:port`, or `[host]:port` for IPv6."""
    return f"{bracketed(host)}:{port}"
