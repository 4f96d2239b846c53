# Has no channel and no address: it links to every node that the signaling server lists.
node_id: b
token: file:mesh.token  # made at the first start; for a copy of this file, write 32 random letters there

majula_servers:
  - port: 18202
    auth: none

log: {format: console}

signaling_server:
  enabled: true
  url: ws://127.0.0.1:29201/ws
  udp_port: 29202

mesh: {auto_connect: all}
