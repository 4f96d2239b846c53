"""A key file that breaks while nobody watches keeps no node of `majula up` down."""

from __future__ import annotations

import json
import secrets
import time
import urllib.error
import urllib.request
from contextlib import closing

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from majula.runner.exits import BAD_CONFIG
from tests.cluster.rigs.homes import Home

KEY = rsa.generate_private_key(65_537, 2_048)
PUBLISHED = json.dumps({"keys": [jwt.get_algorithm_by_name("RS256").to_jwk(KEY.public_key(), as_dict=True)]})
APP = secrets.token_hex(32)


def admitted(home):
    """Whether the gateway admits a user of the issuer, the declared token, and a stranger."""
    user = jwt.encode({"iss": "shop", "aud": "majula", "sub": "ann", "exp": time.time() + 300}, jwt.Key.load(KEY, "RS256"))

    def is_admitted(token):
        headers = {"Authorization": f"Bearer {token}"} if token else {}
        try:
            urllib.request.urlopen(urllib.request.Request(f"http://127.0.0.1:{home.port}/metrics", headers=headers)).close()
        except urllib.error.HTTPError as error:
            with error:
                assert error.code in (401, 403)
                return error.code == 403
        return True

    return [is_admitted(token) for token in (user, APP, "")]


@pytest.mark.parametrize("layout", ["--single", "--compact"])
def test_broken_key_files_cost_only_their_entries_and_only_after_a_start(tmp_path_factory, layout):
    with closing(Home(tmp_path_factory.mktemp("k"))) as home:
        home.run(f"majula up --name vps {layout} --port $PORT")
        jwks, secret = home.file.with_name("shop.jwks"), home.file.with_name("app.token")
        jwks.write_text(PUBLISHED)
        secret.touch(0o600)
        secret.write_text(APP)
        issuers = json.dumps([{"name": "shop", "algorithm": "RS256", "key": "file:shop.jwks", "scopes": ["call:a"]}])
        tokens = json.dumps([{"name": "app", "secret": "file:app.token", "scopes": ["call:a"]}])
        home.run(f"majula config apply --set 'token_issuers={issuers}' --set 'tokens={tokens}'")
        assert admitted(home) == [True, True, False]

        jwks.write_text("")
        home.await_status("shop keeps its former key")
        secret.chmod(0o644)
        assert "app keeps its former secret" in home.run("majula config apply --set drain_s=3")
        assert admitted(home) == [True, True, False]

        home.run("majula down")
        assert "refused at start" in home.run(f"majula config check {home.file}", code=BAD_CONFIG)
        replica = f"cd {home.file.parent} && cp majula.yaml replica.yaml && majula node run replica.yaml"
        assert "shop.jwks is empty" in home.run(replica, code=BAD_CONFIG)
        said = home.run("majula up")
        assert "vps is up" in said and "shop.jwks is empty" in said and "app admits nobody" in said
        assert admitted(home) == [False, False, False]

        jwks.write_text(PUBLISHED)
        secret.chmod(0o600)
        home.run("majula config reload")
        assert admitted(home) == [True, True, False]
