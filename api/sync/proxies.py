"""`Proxies` of the synchronous client."""

# Written by `make docs` from majula/api/sdk/proxies.py: change that one.

from __future__ import annotations

from collections.abc import Sequence
from typing import Literal

from majula.api.sdk.requests import ASK_S
from majula.api.sync.requests import Requests
from majula.proxy.operations import ProxyLine, ProxyTarget


class Proxies(Requests):
    """Add and replace proxies."""

    def set_proxy(
        self,
        name: str,
        hosts: str | Sequence[str],
        targets: str | ProxyTarget | Sequence[str | ProxyTarget],
        *,
        path: str = "/",
        strip: bool = False,
        strategy: Literal["least_connections", "load", "round_robin", "client"] = "least_connections",
        check: str = "",
        check_interval_s: float = 2.0,
        check_timeout_s: float = 2.0,
        check_failures: int = 2,
        idle_timeout_s: int = 600,
        networks: str | Sequence[str] = (),
        verify: bool = True,
        tls_name: str = "",
        user: str = "",
        password: str = "",
        grpc: bool = False,
        rewrite_host: bool = False,
        dry_run: bool = False,
        node: str = "",
        timeout_s: float = ASK_S,
    ) -> ProxyLine:
        """Add a proxy, or replace it as a whole. Returns when it is served.

        Args:
            name: The name of the proxy.
            hosts: The host names that it serves. A wildcard such as `*.example.org` is allowed.
            targets: The services. Each is `http(s)://host:port` at the node of the proxy, or `ProxyTarget(url, node, weight)` of
                `majula.proxy.operations`.
            path: The path that the proxy serves, with all paths below it.
            strip: Remove the prefix `path` before a request goes to the service.
            strategy: The way in which a target is chosen. `load` is another name of `least_connections`. With `client`, each
                visitor's address stays at one target.
            check: A path that must answer with a status below 400. Without it, connecting suffices.
            check_interval_s: The seconds between the checks of a target.
            check_timeout_s: The seconds that one check may take.
            check_failures: The number of failed checks in a row after which a target gets no requests.
            idle_timeout_s: The silence after which a request or WebSocket is closed. It is `timeout_s` of the entry.
            networks: The networks that may use it, by default all.
            verify: Check the certificate of `https` targets.
            tls_name: The name in that certificate, by default their host.
            user: The name that visitors give with the password, by default `guest`.
            password: The password that visitors need. If it is empty, they need none, or the current one if `user` is given.
            grpc: Speak gRPC to the targets.
            rewrite_host: Send the service its own address in the header `Host`. Its check of that name then keeps nobody out.
            dry_run: Check everything, and change nothing.
            node: The node of the proxy, by default this client's.
            timeout_s: The seconds to wait for the answer.
        Raises:
            InvalidRequest: a value is malformed, or a service is not exposed.
            Conflict: another proxy has the same host and path.
            NotFound: the node has neither `proxy.http` nor `proxy.https`.
            Unavailable: nginx is not installed, or does not run.
        """
        return self._thread.wait(
            self._async.set_proxy(
                name,
                hosts,
                targets,
                path=path,
                strip=strip,
                strategy=strategy,
                check=check,
                check_interval_s=check_interval_s,
                check_timeout_s=check_timeout_s,
                check_failures=check_failures,
                idle_timeout_s=idle_timeout_s,
                networks=networks,
                verify=verify,
                tls_name=tls_name,
                user=user,
                password=password,
                grpc=grpc,
                rewrite_host=rewrite_host,
                dry_run=dry_run,
                node=node,
                timeout_s=timeout_s,
            )
        )
