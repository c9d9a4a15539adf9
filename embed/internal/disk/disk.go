// Package disk lets tests choose the file system of an embedded server, without Pebble's types in
// the API of package embed.
package disk

import (
	"context"

	"github.com/cockroachdb/pebble/v2/vfs"
)

type key struct{}

// With returns a context that makes embed.Start use fs.
func With(ctx context.Context, fs vfs.FS) context.Context { return context.WithValue(ctx, key{}, fs) }

// From returns the file system of With, or nil.
func From(ctx context.Context) vfs.FS {
	fs, _ := ctx.Value(key{}).(vfs.FS)
	return fs
}
