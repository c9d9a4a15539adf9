package grpcsource

import (
	"errors"

	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"

	"github.com/hawser-kv/hawser/proxy/standby"
)

// IsFenced reports whether the source's fence rejected a request, which then had no effect.
func IsFenced(err error, sourceIsHawser bool) bool {
	if sourceIsHawser {
		return errors.Is(err, standby.ErrFenced)
	}
	return errors.Is(err, rpctypes.ErrGRPCCorrupt)
}
