// Package watch merges what the ranges of a node apply into one stream of events in revision order, and hands it to
// watchers. See DESIGN.md.
//
// The Frontier says up to which revision a span is complete, and the Hub decides what each watcher may be
// sent. hub.go lists its parts, and state.go the states of a watcher. Nothing here knows of Raft or of gRPC,
// and it must never make a writer wait.
package watch
