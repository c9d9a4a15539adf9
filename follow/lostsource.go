package follow

import (
	"errors"
	"fmt"
	"time"

	"github.com/hawser-kv/hawser/follow/ingest"
	"github.com/hawser-kv/hawser/internal/background"
	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
)

// This file tells the rules of a command whether the source is lost.

const (
	// A source counts as gone once the follower task has not heard from it for goneAfter, which is longer
	// than an election there. A forced promotion waits up to goneTimeout for that.
	goneAfter   = 3 * time.Second
	goneTimeout = 10 * time.Second
)

// SourceIsSilent reports whether the follower task has not heard from the source for goneAfter.
func (d *Draft) SourceIsSilent() bool {
	report := d.Record.Report
	return report.UnixMs-report.HeardUnixMs >= goneAfter.Milliseconds()
}

// UpdateWhenSilent is Update for an edit that returns tooEarly until the source is silent. It repeats that edit for up
// to goneTimeout.
func UpdateWhenSilent(t *background.Task, cluster *ingest.Cluster, tooEarly error, edit func(*Draft) error) (*placementpb.FollowResult, error) {
	left := t.Countdown(goneTimeout)
	for {
		after, err := Update(t, cluster, edit)
		if !errors.Is(err, tooEarly) || left() <= 0 || !t.Sleep(revisionPoll) {
			return after, err
		}
	}
}

// Sighting is what a probe has seen of the source.
type Sighting struct {
	// Revision is 0 if the source has not told it.
	Revision int64
	// Replaced is set if it is another cluster, or behind the copy.
	Replaced bool
}

// Probe returns an error unless the source of a record answers, has reached the copied revision, and shows no restore.
func Probe(t *background.Task, cfg *Config, record *adminpb.FollowRecord, copied int64) (Sighting, error) {
	source, id, err := cfg.connect(t, record.Source)
	if err != nil {
		return Sighting{}, err
	}
	defer source.Close()
	revision, err := source.Revision(t)
	switch {
	case id.ClusterID != record.SourceClusterId:
		return Sighting{Revision: revision, Replaced: true}, fmt.Errorf("the source is now cluster %x and was %x", id.ClusterID, record.SourceClusterId)
	case err != nil:
		return Sighting{}, err
	case revision < copied:
		return Sighting{Revision: revision, Replaced: true}, restored(revision, copied)
	}
	marks, err := sourceMarks(t, source, id)
	if marks.restoredSince(record.Marks) {
		err = ErrRestored
	}
	return Sighting{Revision: revision}, err
}
