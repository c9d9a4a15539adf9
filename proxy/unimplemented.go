package proxy

import (
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// What this version does not have answers Unimplemented with a text that says
// what is missing.

func unimplemented(what string) error {
	return status.Error(codes.Unimplemented, "hawser: "+what+" not supported by this version")
}

var (
	errSnapshot = unimplemented("the Snapshot RPC is")
)
