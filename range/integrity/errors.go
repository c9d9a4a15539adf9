package integrity

import (
	"errors"

	"github.com/hawser-kv/hawser/internal/capacity/shortage"
	"github.com/hawser-kv/hawser/proto/rangepb"
	"github.com/hawser-kv/hawser/range/engine"
	"github.com/hawser-kv/hawser/range/host"
)

// IsElsewhere reports whether err is about data that is corrupt here and that other nodes have.
func IsElsewhere(err error) bool {
	var re *rangepb.Error
	return errors.As(err, &re) && re.Kind == rangepb.Damaged
}

// ClientError turns corruption and resource exhaustion into the errors that clients know.
func ClientError(err error) error {
	if shortage.Is(err) {
		return host.ErrorOf(0, err)
	}
	if err == nil || !engine.IsDamage(err) || IsElsewhere(err) {
		return err
	}
	return &rangepb.Error{Kind: rangepb.Corrupt, Err: err}
}
