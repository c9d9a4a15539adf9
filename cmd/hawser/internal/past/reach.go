package past

import "fmt"

// notKept is the error for some revisions that nothing has.
func (s *Source) notKept(first, last int64) error {
	what := fmt.Sprintf("revision %d is compacted", first)
	if last > first {
		what = fmt.Sprintf("revisions %d to %d are compacted", first, last)
	}
	return notKeptError(what + ".\n" + s.reach())
}

// notKeptError is ErrNotKept in other words.
type notKeptError string

func (e notKeptError) Error() string { return string(e) }
func (notKeptError) Unwrap() error   { return ErrNotKept }

// reach says how far back the history goes, and how to keep more.
func (s *Source) reach() string {
	backups := "If you have backups, name them with --backups LOCATION."
	switch b := s.backups; {
	case b != nil && len(b.own) > 0:
		backups = fmt.Sprintf("The backups in %s have revisions %s.", b.location, b.coverage())
	case b != nil && b.location != "":
		backups = b.location + " has no usable backup of these keys."
	}
	const lessOften = "compact less often (--auto-compaction-retention, or kube-apiserver's --etcd-compaction-interval)"
	more := lessOften + ", or schedule backups with `hawser cluster set backup-url=LOCATION`"
	switch {
	case s.cluster.OfTenant:
		more = "compact less often, ask for a longer retention of the tenant, or run `hawser backup create --follow LOCATION`"
	case s.cluster.BackupUrl != "":
		more = lessOften + ", or raise the cluster setting backup-retention"
	}
	return fmt.Sprintf("The cluster's history of these keys goes back to %s. %s\nTo keep more, %s.", s.Describe(s.cluster.OldestState), backups, more)
}
