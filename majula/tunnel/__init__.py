"""Tunnels: a port of one node reaches a service behind another. `majula.actors.tunnel` adds sockets and streams.

Read in this order:

- `settings`: the rules of a node, and what it exposes.
- `expose`: which addresses a node dials for others.
- `proxy_protocol`: what tells a service the address of a program.
- `request`: what one tunnel actor asks of another. `failures`: why that has failed.
- `http_progress`: whether a request is running on the connection of a proxy.
- `udp_flows`: the flows of UDP tunnels. `visitor_log`: the lines of the access log.
- `remote_listeners`: rules whose port another node opens.
- `operations`: the declared operations. `majula.config` carries out those that change rules.
"""
