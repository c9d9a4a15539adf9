// Package pbregistry has the protobuf registries of the services that mirror those of etcd's server
// module. In the global registries their names would collide with the originals, and a program that
// links both servers would panic before main.
package pbregistry

import "google.golang.org/protobuf/reflect/protoregistry"

// Generated code fills these during initialization.
var (
	Files = new(protoregistry.Files)
	Types = new(protoregistry.Types)
)
