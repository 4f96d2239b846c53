# From the root of the repository: docker build -f packaging/Dockerfile -t majula .
FROM python:3.13-slim-bookworm AS build
WORKDIR /source
COPY pyproject.toml MANIFEST.in README.md LICENSE ./
COPY packaging/build_backend.py packaging/
COPY majula majula
COPY actors actors
COPY api api
RUN python -m venv /opt/majula && /opt/majula/bin/pip install --no-cache-dir '.[acme]'

FROM python:3.13-slim-bookworm
RUN apt-get update \
    && apt-get install -y --no-install-recommends nginx-light \
    && rm -rf /var/lib/apt/lists/* \
    && useradd --uid 10001 --user-group --home-dir /var/lib/majula --shell /usr/sbin/nologin majula \
    && install -d -o majula -g majula -m 0700 /var/lib/majula \
    && install -d /etc/majula
COPY --from=build /opt/majula /opt/majula
COPY --chown=majula:majula packaging/node.yaml /etc/majula/node.yaml
ENV PATH=/opt/majula/bin:$PATH
USER 10001:10001
WORKDIR /var/lib/majula
VOLUME /var/lib/majula
EXPOSE 18080
# `majula status` succeeds in every state of a node, so the check reads the state. That of --json is `serving` while all
# roles run: a restart does not help against a problem such as a Raft group without a majority.
HEALTHCHECK --interval=10s --timeout=10s --start-period=30s CMD ["sh", "-c", "majula status --json | grep -q '^  .state.: .serving'"]
# No shell in between: the node gets SIGTERM, and drains.
CMD ["majula", "node", "run", "/etc/majula/node.yaml"]
