// Package wire has the hand-written encodings of etcd's messages: the decoder of puts and transactions, their size, the response to a bulk load, and the framing of
// events. It also has the protobuf registries of the Lock and Election services.
//
// The decoder must never differ from protobuf in what it accepts or produces.
package wire
