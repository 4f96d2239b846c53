"""The issuer `shop` and its tokens, as a web service signs them."""

import jwt

from majula.auth.issuers import Issuer

SECRET = "0123456789abcdef" * 4
SHOP = Issuer(name="shop", algorithm="HS256", key=SECRET, scopes=("subscribe:user.{sub}.>", "publish:room.*", "call:cart.*"))
WALL = 1_700_000_000.0
"""The wall clock of the gateways that run in the process of a test."""
SHOP_ENTRY = {"name": "shop", "algorithm": "HS256", "key": SHOP.key, "scopes": SHOP.scopes}


def signed(sub="ann", *, key=SECRET, algorithm="HS256", headers=None, **claims):
    """A token that lasts ten minutes from `WALL`. A claim that is None is left out."""
    claims = {"iss": "shop", "aud": "majula", "sub": sub, "exp": WALL + 600} | claims
    given = {name: value for name, value in claims.items() if value is not None}
    return jwt.encode(given, None if algorithm == "none" else jwt.Key.load(key, algorithm), algorithm, headers)
