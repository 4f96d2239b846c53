// The client of Majula for browsers and Node.js. ../types/index.d.ts documents it. The modules, in reading order:
//
// client     `connect`, and the methods of the client
// session    one connection after the other; `connection` is one WebSocket, `heartbeat` watches it, `address` explains a refusal
// tokens     the token for each connection; `renewal` replaces it on an open one, `users` encodes the user of a signed one
// requests   frames that get an answer; `standing` restores subscriptions and functions
// topics     publish and subscribe; `inbox` passes messages to a callback or loop
// calls      calls and streams of this program; `provider` answers those of others, `batches` sends a stream
// private_messages   both ends; `outflow` repeats the messages to one receiver
// store      appends; `store_creation` adds a store to a node
// consumer   a worker; `attempt` runs its handler, `leases` settles its messages
// logs       `follow` and `history`; `follower` has the buffer and the cursor of one follow
// raft       keys and watches
// frames     the wire, with `payloads` and `msgpack`
// page       the events of a browser; `frameworks` has what Vue and React need
// errors, waiting, checks with `fields`
export { GiveUp, RetryLater } from "./attempt.js";
export { connect } from "./client.js";
export {
  CallRefused, CallerError, Cancelled, Compacted, ConfigError, Conflict, ConnectionLost, CrossSite, DeadlineExceeded, DiskFull,
  Draining, Expired, Incomplete, InternalError, InvalidRequest, LimitReached, MajulaError, MethodNotAllowed, NoProvider,
  NoRoute, NoSuchNode, NotBuilt, NotFound, NotNow, Overloaded, OwnError, PeerError, PermissionDenied, ProtocolError,
  ProviderLost, RemoteError, TooLarge, Unauthorized, Unavailable, UnsupportedMedia, WrongHost,
} from "./errors.js";
export { decodeUser, encodeUser, userOf } from "./users.js";
