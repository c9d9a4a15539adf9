package gateway

// The code in split*.go lets gRPC's server and net/http's share one HTTP/2 connection.
//
// A reverse proxy sends gRPC calls and other requests on the same connection, in any order, and
// its handshake need not differ from that of a gRPC client. gRPC's own transport rejects other
// requests, and gRPC through net/http is slower and has none of the transport's limits. So gRPC
// owns every connection: its settings, the receive window, keepalive and shutdown. Bytes pass
// unchanged until a request is not a gRPC call. That splits the connection, and such streams
// go through a pipe to net/http.
//
// HTTP/2 has two kinds of state that all streams share:
//
//   - Header compression. The client's headers are decoded here, and after the split they are
//     encoded again without a table. So are net/http's, which leaves the client's table to gRPC.
//   - The connection's flow control. gRPC gets all DATA frames, and returns the credit even for
//     streams that it does not know. For sending, each server is granted the client's whole window,
//     and a frame waits here if the other has used it.
