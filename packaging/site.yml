# The manual as a site: Zensical's configuration. `make site` runs build_site.py, which reads this file.
site_name: Majula
docs_dir: pages
site_dir: html
use_directory_urls: false

theme:
  font: false # web fonts would come from another host
  features: [content.code.copy, navigation.footer, navigation.prune, search.highlight]
  palette:
    - { media: "(prefers-color-scheme: light)", scheme: default }
    - { media: "(prefers-color-scheme: dark)", scheme: slate }
extra_css: [site.css]

# Only what GitHub has too. With the default list, `^`, `==` or `{…}` in a sentence would be markup.
markdown_extensions:
  - tables
  - md_in_html
  - pymdownx.highlight
  - pymdownx.superfences
  - toc:
      permalink: true
      toc_depth: 3
      slugify: !!python/object/apply:pymdownx.slugs.slugify { kwds: { case: lower } } # the anchors of GitHub

# In reading order. An entry is a path from the top of the repository, or a pattern; a page's first heading is its title.
nav:
  - README.md
  - Start:
      - docs/tutorial/README.md
      - docs/concepts/README.md
      - docs/guides/install.md
      - docs/guides/machines.md
      - docs/guides/cli.md
      - docs/guides/console.md
      - docs/coming-from.md
      - docs/README.md
  - Python programs:
      - docs/guides/sdk.md
      - docs/guides/sync.md
      - docs/guides/topics.md
      - docs/guides/rpc.md
      - docs/guides/types.md
      - docs/guides/streams.md
      - docs/guides/messages.md
      - docs/guides/presence.md
      - docs/guides/middleware.md
      - docs/guides/web-services.md
      - docs/guides/celery-and-channels.md
      - docs/guides/web-users.md
      - docs/guides/testing.md
      - Examples: [examples/*/README.md]
  - Other languages:
      - docs/guides/javascript.md
      - docs/guides/http.md
      - docs/guides/generated-clients.md
      - docs/guides/websocket.md
      - docs/protocol.md
      - docs/migration.md
  - Stores, keys and locks:
      - docs/guides/stores.md
      - docs/guides/follow.md
      - docs/guides/schedules.md
      - docs/guides/webhooks.md
      - docs/guides/jetstream.md
      - docs/guides/raft.md
      - docs/guides/raft-operations.md
      - docs/guides/raft-backups.md
      - docs/guides/elections.md
      - docs/guides/balancer.md
  - Tunnels, proxies and files:
      - docs/guides/tunnels.md
      - docs/guides/proxies.md
      - docs/guides/files.md
  - The mesh:
      - docs/guides/mesh.md
      - docs/guides/identity.md
      - docs/guides/links.md
      - docs/guides/devices.md
      - docs/guides/signaling.md
      - docs/guides/servers.md
      - docs/operations/mesh.md
      - cluster_configs/README.md
      - docs/guides/nats.md
      - cluster_configs/nats/README.md
  - Operation:
      - docs/guides/operations.md
      - docs/guides/containers.md
      - docs/guides/configuration.md
      - docs/guides/security.md
      - docs/guides/insight.md
      - docs/guides/backups.md
      - docs/operations/memory.md
      - docs/guides/systems.md
  - Features in detail:
      - docs/reference/machines.md
      - docs/reference/links.md
      - docs/reference/signaling.md
      - docs/reference/operations.md
      - docs/reference/configuration-details.md
      - docs/reference/cli-details.md
      - docs/reference/data-directory.md
      - docs/reference/python.md
      - docs/reference/topics.md
      - docs/reference/rpc.md
      - docs/reference/stores.md
      - docs/reference/follow.md
      - docs/reference/http-details.md
      - docs/reference/javascript.md
      - docs/reference/tunnels.md
      - docs/reference/proxies.md
      - docs/reference/files.md
      - docs/reference/raft.md
      - docs/reference/elections.md
  - Reference:
      - docs/reference/cli.md
      - docs/reference/configuration.md
      - docs/reference/signaling-server.md
      - docs/reference/sdk.md
      - docs/reference/http.md
      - docs/reference/websocket.md
      - docs/reference/errors.md
      - docs/reference/exit-codes.md
      - docs/reference/findings.md
      - docs/reference/events.md
      - docs/reference/metrics.md
      - docs/reference/bounds.md
      - docs/reference/versions.md
  - Guarantees and speed:
      - docs/promises.md
      - docs/limits.md
      - docs/concepts/security.md
      - docs/operations/faults.md
      - docs/benchmarks.md
  - Development:
      - ARCHITECTURE.md
      - Inside: [docs/internals/*.md]
      - Decisions: [docs/decisions/*.md]
      - docs/conformance.md
      - CONTRIBUTING.md
      - SECURITY.md
  - CHANGELOG.md
