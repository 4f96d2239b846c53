# The signaling server of a and b. It is no part of their mesh.
node_id: server
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

network: {host: 127.0.0.1, http_port: 29201, udp_port: 29202}
monitoring: {metrics_port: 18203}
logging: {format: console, output: stderr}
