"""The reverse proxy: HTTP services anywhere on the mesh, published by host name and path.

The engine is the system's nginx. It dials exposed IP addresses and gateways of its own node itself, and every other target
through a socket of the tunnel actor. So nginx resolves no names, and `tunnel.expose` alone says what may be dialled.

Read in this order:

- `operations`, `settings`: what a proxy is; where nginx listens. `installation`: the programs that it needs.
- `entries`: which proxies and mapped paths are valid. `hosts`: which proxies serve a host.
- `sites`: what the scope `serve:HOST` may do to them.
- `prefixes`, `headers`, `host_rewrite`, `passwords`, `uploads`: what happens to a request on its way.
- `nginx`, `locations`, `upstreams`, `directives`: its configuration, as data. `certificates`: which one a host gets.
- `signaling_route`: how members reach a public node by its HTTPS port. `gateways`: how visitors reach a gateway.
- `acme`: when a certificate is ordered. `challenges`: how its order is proven, also at another server.
- `health`: when a target is up.
- `traffic`: the figures from nginx's log. `visitor_log`: the lines of the optional access log.
"""
