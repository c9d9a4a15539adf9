//go:build !unix

package etcdfile

import (
	"fmt"
	"os"
)

func lockShared(*os.File) error {
	return fmt.Errorf("%w: this system cannot tell whether etcd is still running", ErrUnsafe)
}
