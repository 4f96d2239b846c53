"""The HTTP transport of a gateway: REST paths, event streams and the upgrade to WebSockets.

Read in the order of a request:

- `majula.wire.http_head`: where a request begins and ends. `rules`: hosts, origins and tokens. `connection`: deadlines, limits,
upgrade. `visitors`: a request from the node's own proxy. `mapped_request`: a request that goes on to a service instead.
- `parameters`: path, query and body become an operation's typed request. `routes`: the paths of all operations.
- `messages`, `rpc`, `calls` (results that are fetched later), `streams` (streamed results), `sessions` (a whole client over
HTTP), `stores` (jobs), `follow` (a log as events), `webhooks` (a whole body as the message): the handlers.
- `request_session`: a short session of the gateway for one request; a plain publication needs none. `events`: event streams.
`responses`: values and errors as HTTP.
- `nearest`, `recipes`, `go_parameters`: what a wrong guess is told.
- `transport`: connects these parts.

`openapi` builds the API document. `paths` describes what does not follow from operations: the Go
API. `pages` has the files of `documentation`, which shows that document, and of the web `console`.
`examples` and `lessons` have the commands on that page, and `text_page` shows them without a browser.
`javascript_client` makes `/majula/client.js`.

The Go API's routes for features are in `election`, `frp`, `mappings`, `raft`, `signaling` and `transfer`. `service_connection`
joins a mapped request to its service. `portable_schemas` adapts the document for generators of clients.
"""

from majula.api.http.transport import HttpTransport

__all__ = ["HttpTransport"]
