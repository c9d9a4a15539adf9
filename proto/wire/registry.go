package wire

import "google.golang.org/protobuf/reflect/protoregistry"

// This file has the protobuf registries of the services that mirror those of etcd's server
// module. In the global registries their names would collide with the originals, and a program that
// links both servers would panic before main.

// Generated code fills these during initialization.
var (
	MirrorFiles = new(protoregistry.Files)
	MirrorTypes = new(protoregistry.Types)
)
