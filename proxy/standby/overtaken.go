package standby

import (
	"context"
	"math"

	"github.com/hawser-kv/hawser/proto/followwire"
)

// Mark counts how often the cluster has ceased to be Primary. A server can miss the mode Fenced, so
// only the count shows that another cluster may have accepted writes during a read.
type Mark uint64

// Mark returns what Current needs. Take it before the read passes the gate.
func (g *Gate) Mark() Mark { return g.current.Load().mark }

// Current returns an error if a load or a fence has overtaken a linearizable read.
func (g *Gate) Current(ctx context.Context, began Mark) error {
	if err := g.Complete(); err != nil || g.Mark() == began && g.State().Mode != Fenced || followwire.FromFollower(ctx) {
		return err
	}
	if g.State().Mode == Fenced {
		return followwire.ErrFenced
	}
	return ErrOvertaken
}

// Complete returns ErrLoading while no data may be served.
func (g *Gate) Complete() error { return g.CompleteAt(math.MaxInt64) }

// CompleteAt is Complete after a serializable read, whose replica may not have finished a load that
// the cluster has.
func (g *Gate) CompleteAt(revision int64) error {
	if s := g.State(); s.Mode == Loading || revision < s.LoadedTo {
		return ErrLoading
	}
	return nil
}
