package online

import (
	"context"
	"slices"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/hawser-kv/hawser/backup/archive"
	"github.com/hawser-kv/hawser/internal/clock"
	"github.com/hawser-kv/hawser/internal/risk"
	"github.com/hawser-kv/hawser/proto/adminpb"
)

var errOtherPast = &breakError{OtherCluster, "the cluster has another past than the backup, so it was replaced"}

// Consent has the risks that a full backup may take.
type Consent struct {
	// TakeOver makes this cluster's backups the ones that a restore takes, whoever else has written to the location.
	TakeOver bool
	// AllowPlaintext lets a backup that is not encrypted follow one that is.
	AllowPlaintext bool
}

// Succession places a new full backup among those of its location.
type Succession struct {
	// Previous is the last file of the cluster's own history, or nil.
	Previous *archive.Summary
	// Other is the location's newest file if that is of another cluster or history, and otherwise nil.
	Other *archive.Summary
}

// Succeed finds out whose backups a location holds, and refuses a new one that would put them at risk. The
// result is valid with a refusal too. own are files that the cluster is known to have written.
//
// A cluster may write beside another one's backups if it can be that cluster's successor: it began with data,
// or shares its past. A restore must then name a backup. One that began empty may not.
func (c Cluster) Succeed(ctx context.Context, dir *archive.Dir, consent Consent, own ...string) (s Succession, _ error) {
	lineages, err := dir.Lineages()
	if err != nil || len(lineages) == 0 {
		return s, err
	}
	marks, err := c.allMarks(ctx)
	if err != nil {
		return s, err
	}
	// A tenant has no dates from before its creation, so it cannot tell how it began.
	related := c.OfTenant || len(marks) > 0 && marks[0].Revision > 1
	for _, l := range lineages {
		has, err := c.hasHistory(ctx, l, marks, own)
		if err != nil {
			return s, err
		} else if has {
			s.Previous = l.Last
			break
		}
		related = related || sharesMark(l.Marks, marks) || inBackupOf(l.Last, own)
	}
	newest := lineages[0].Last
	if s.Previous != newest {
		s.Other = newest
	}
	var risks []risk.Risk
	if s.Previous == nil && !related {
		risks = append(risks, risk.New(risk.TakeOver, consent.TakeOver,
			"this cluster began empty, and its backups would replace those of another cluster or history as the ones to restore "+
				"(cluster %x, revision %d, saved at %s); restore those, or use another location",
			newest.ClusterID, newest.Revision, newest.Time.UTC().Format(time.RFC3339)))
	}
	if newest.Encrypted() && !dir.Encrypts() {
		risks = append(risks, risk.New(risk.AllowPlaintext, consent.AllowPlaintext,
			"the newest backup is encrypted, and this one would hold every value and password hash in plaintext; give its recipients"))
	}
	return s, risk.Check(risks...)
}

// HasHistory reports whether the cluster has the history of a backup, which must have a file.
func (c Cluster) HasHistory(ctx context.Context, b *archive.Backup) (bool, error) {
	marks, err := c.allMarks(ctx)
	if err != nil {
		return false, err
	}
	return c.hasHistory(ctx, archive.Lineage{Last: &b.Last().Summary, Marks: b.Files[0].Marks}, marks, nil)
}

// hasHistory compares the witnesses of a lineage or, if they are compacted, the dates of its revisions with
// the cluster's marks. Without dates on both sides, the cluster ID must do.
func (c Cluster) hasHistory(ctx context.Context, l archive.Lineage, marks clock.Marks, own []string) (bool, error) {
	if slices.Contains(own, l.Last.Name()) {
		return true, nil
	}
	err := c.Continues(ctx, &archive.File{Summary: *l.Last})
	switch reason := BreakOf(err); {
	case reason == OtherCluster:
		return false, nil
	case reason == "" && err != nil:
		return false, err
	case reason == "" && l.Last.Witnessed():
		return true, nil
	}
	return !contradicts(l.Marks, marks) || inBackupOf(l.Last, own), nil
}

// CheckDates complements Continues for a backup whose last file has no witness, which any cluster with
// its ID would pass. It returns an error for BreakOf if the cluster has another past.
func (c Cluster) CheckDates(ctx context.Context, head *archive.Head) error {
	if head.File.Witnessed() {
		return nil
	}
	marks, err := c.allMarks(ctx)
	if err == nil && contradicts(head.Marks, marks) {
		return errOtherPast
	}
	return err
}

// contradicts reports whether a full backup and a cluster both have marks, and share none.
func contradicts(saved []byte, marks clock.Marks) bool {
	return len(saved) > 0 && len(marks) > 0 && !sharesMark(saved, marks)
}

func inBackupOf(file *archive.Summary, names []string) bool {
	return slices.ContainsFunc(names, func(name string) bool { return archive.IDOf(name) == file.Backup })
}

// sharesMark reports whether a full backup and a cluster had one revision in the same millisecond. A cluster
// keeps its oldest mark, and every full backup has that.
func sharesMark(encoded []byte, marks clock.Marks) bool {
	saved, _ := clock.DecodeMarks(encoded) // Invalid marks prove nothing.
	return slices.ContainsFunc(saved, func(m clock.Mark) bool { return slices.Contains(marks.Between(m.Revision, m.Revision), m) })
}

// allMarks returns the dates of the cluster's revisions. A tenant gets none, because its oldest do not stay.
func (c Cluster) allMarks(ctx context.Context) (clock.Marks, error) {
	if c.OfTenant {
		return nil, nil
	}
	past, err := call(ownCopy(ctx), c, adminpb.NewPastClient(c.Conn).DescribePast, &adminpb.DescribePastRequest{Key: []byte{0}, FirstDated: 1})
	if status.Code(err) == codes.Unimplemented {
		return nil, nil
	} else if err != nil {
		return nil, err
	}
	return clock.DecodeMarks(past.Marks)
}
