package engine

import (
	"errors"
	"fmt"
	"os"
	"syscall"
)

// lockError explains why a data directory could not be locked. Only a failure to open the lock file
// is a PathError: a bare EACCES is how some systems report a lock that is held.
func lockError(path string, err error) error {
	notOpened := errors.As(err, new(*os.PathError))
	switch {
	case errors.Is(err, syscall.EROFS), notOpened && errors.Is(err, os.ErrPermission):
		return fmt.Errorf("%s: locking the data directory needs write access: copy it to a writable place, "+
			"or correct its permissions: %w", path, err)
	case notOpened, errors.Is(err, syscall.ENOLCK):
		return fmt.Errorf("%s: lock the data directory: %w", path, err)
	}
	return fmt.Errorf("%s: %w (%v)", path, ErrInUse, err)
}
