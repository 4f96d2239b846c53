# From the root of the repository: docker build -f packaging/Dockerfile -t majula .
FROM python:3.15-slim-bookworm AS build
WORKDIR /source
COPY pyproject.toml MANIFEST.in README.md LICENSE ./
COPY packaging/build_backend.py packaging/
COPY majula majula
COPY actors actors
COPY api api
RUN python -m venv /opt/majula && /opt/majula/bin/pip install --no-cache-dir '.[acme,nats]'

FROM python:3.15-slim-bookworm
# The base image has no bytecode of the standard library, so each command would compile what it imports.
RUN apt-get update \
    && apt-get install -y --no-install-recommends nginx-light tini \
    && rm -rf /var/lib/apt/lists/* \
    && python -m compileall -q -x '/(site-packages|tests?|idlelib)/' /usr/local/lib/python3.15 \
    && useradd --uid 10001 --user-group --home-dir /var/lib/majula --shell /usr/sbin/nologin majula \
    && install -d -o majula -g majula -m 0700 /var/lib/majula \
    && install -d /etc/majula
COPY --from=build /opt/majula /opt/majula
COPY --chown=majula:majula packaging/node.yaml /etc/majula/node.yaml
ENV PATH=/opt/majula/bin:$PATH HOME=/var/lib/majula
USER 10001:10001
WORKDIR /var/lib/majula
VOLUME /var/lib/majula
EXPOSE 18080
HEALTHCHECK --interval=10s --timeout=10s --start-period=30s CMD ["python", "-P", "-m", "majula.api.cli.healthcheck"]
# Process 1 ignores a SIGTERM for which it has no handler, as while Python starts. tini passes it on, and the node drains.
ENTRYPOINT ["tini", "--"]
CMD ["majula", "node", "run", "/etc/majula/node.yaml"]
