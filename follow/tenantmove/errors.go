package tenantmove

import (
	"fmt"

	"github.com/hawser-kv/hawser/follow"
	"github.com/hawser-kv/hawser/follow/errkind"
)

var (
	// errUnfit matches the errors that say why a tenant cannot take its source until an operator acts.
	errUnfit = fmt.Errorf("%w: unfit", errkind.ErrHalt)
	// errReload means that the copy can continue only from a new snapshot.
	errReload = errkind.New(follow.ErrReload, "the tenant must be loaded again")
	// ErrShared halts a move, and refuses its start.
	ErrShared = unfit("the source has tenants, so this tenant would get all their keys, and its promotion would fence them all; " +
		"log in there as a user of the one tenant to move")
)

func unfit(format string, args ...any) error { return errkind.New(errUnfit, format, args...) }
