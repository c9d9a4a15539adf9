package tenancy

import "errors"

// ErrBehind rejects a state from before the tenant's creation, which may be a predecessor's.
var ErrBehind = errors.New("tenant: this server has not reached the tenant's first revision")
