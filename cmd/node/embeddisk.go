package node

import (
	"context"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// This file lets tests choose the file system of an embedded server, without Pebble's types in
// the API of package embed.

type diskKey struct{}

// WithDisk returns a context that makes embed.Start use fs.
func WithDisk(ctx context.Context, fs vfs.FS) context.Context {
	return context.WithValue(ctx, diskKey{}, fs)
}

// DiskFrom returns the file system of WithDisk, or nil.
func DiskFrom(ctx context.Context) vfs.FS {
	fs, _ := ctx.Value(diskKey{}).(vfs.FS)
	return fs
}
