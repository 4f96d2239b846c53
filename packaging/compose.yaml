# Two linked nodes. In this folder:
#   (umask 077; echo "MESH_TOKEN=$(openssl rand -hex 32)" > .env)
#   docker compose up --build --wait
name: majula

x-node: &node
  build: {context: .., dockerfile: packaging/Dockerfile}
  environment:
    MESH_TOKEN: ${MESH_TOKEN:?write the secret of the mesh to .env, as the top of compose.yaml shows}
  restart: unless-stopped
  stop_grace_period: 30s  # more than drain_s
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]

services:
  a:
    <<: *node
    ports: ["127.0.0.1:18081:18080"]
    volumes: ["./a.yaml:/etc/majula/node.yaml:ro", "data-a:/var/lib/majula"]
  b:
    <<: *node
    ports: ["127.0.0.1:18082:18080"]
    volumes: ["./b.yaml:/etc/majula/node.yaml:ro", "data-b:/var/lib/majula"]

volumes:
  data-a:
  data-b:
