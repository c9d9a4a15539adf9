package placementpb

import (
	"cmp"
	"errors"
	"fmt"
	"path"
	"regexp"
	"strings"
	"time"
	"unicode"
	"unicode/utf8"

	"google.golang.org/protobuf/proto"
)

// Defaults and limits of the settings of scheduled backups.
const (
	DefaultBackupInterval     = 5 * time.Minute
	DefaultBackupFullInterval = 24 * time.Hour
	DefaultBackupRetention    = 7 * 24 * time.Hour
	DefaultBackupHold         = time.Hour

	minBackupInterval = 100 * time.Millisecond
	// maxBackupDuration keeps sums of durations from overflowing.
	maxBackupDuration = 10 * 365 * 24 * time.Hour
	// maxBackupText bounds the URL, a file name and an error, which every node receives.
	maxBackupText       = 1024
	maxBackupRecipients = 16 << 10
)

var (
	bucketURLPattern  = regexp.MustCompile(`^s3://[A-Za-z0-9._-]+(/[^?#@]*)?$`)
	recipientsPattern = regexp.MustCompile(`^(age1[a-z0-9]+(,age1[a-z0-9]+)*)?$`)
)

// BackupPolicy is the settings of scheduled backups, with defaults filled in.
type BackupPolicy struct {
	// URL is empty if backups are off. Recipients are age public keys, separated by commas.
	URL, Recipients        string
	Interval, FullInterval time.Duration
	// Retention and Hold are 0 for off.
	Retention, Hold time.Duration
}

// MinBackupPause limits the backups that compactions bring forward.
const MinBackupPause = time.Second

// PauseAfterCompaction returns the time between two backups, if history that the first lacks was compacted:
// in the whole keyspace, or only by a floor. Some tenant may raise its floor in every second.
func (p BackupPolicy) PauseAfterCompaction(whole bool) time.Duration {
	if whole {
		return min(p.Interval, MinBackupPause)
	}
	return min(p.Interval, max(p.Hold/2, MinBackupPause))
}

// BackupPolicy returns the settings of scheduled backups. s may be nil.
func (s *Settings) BackupPolicy() BackupPolicy {
	if s == nil {
		s = &Settings{}
	}
	duration := func(ms *uint64, otherwise time.Duration) time.Duration {
		if ms == nil {
			return otherwise
		}
		return time.Duration(min(*ms, uint64(maxBackupDuration.Milliseconds())+1)) * time.Millisecond
	}
	return BackupPolicy{
		URL: s.GetBackupUrl(), Recipients: s.GetBackupRecipients(),
		Interval: duration(s.BackupIntervalMs, DefaultBackupInterval), FullInterval: duration(s.BackupFullIntervalMs, DefaultBackupFullInterval),
		Retention: duration(s.BackupRetentionMs, DefaultBackupRetention), Hold: duration(s.BackupHoldMs, DefaultBackupHold),
	}
}

// Check says what is wrong with the policy. It never repeats a text, which may be a secret that was
// pasted by mistake.
func (p BackupPolicy) Check() error {
	switch {
	case min(p.Interval, p.FullInterval) < minBackupInterval:
		return fmt.Errorf("backup-interval and backup-full-interval must be at least %v", minBackupInterval)
	case max(p.Interval, p.FullInterval, p.Retention, p.Hold) > maxBackupDuration:
		return errors.New("the durations of backups must be at most 10 years")
	case len(p.Recipients) > maxBackupRecipients || !recipientsPattern.MatchString(p.Recipients):
		return errors.New("backup-recipients must be age public keys (age1...), separated by commas, and at most 16 KiB")
	case p.URL == "":
		return nil
	}
	if err := CheckBackupURL(p.URL); err != nil {
		return fmt.Errorf("backup-url %w", err)
	}
	return nil
}

// CheckBackupURL accepts a bucket or an absolute path in its only spelling, apart from a final slash,
// so that a comparison of prefixes shows what lies inside what.
func CheckBackupURL(url string) error {
	name := url
	if bucketURLPattern.MatchString(url) {
		name = strings.TrimPrefix(url, "s3:/")
	}
	switch clean := path.Clean(name); {
	case !path.IsAbs(name):
		return errors.New("must be s3://bucket/prefix, without credentials or parameters, or an absolute path")
	case name != clean && name != clean+"/":
		return errors.New(`must not contain ".", ".." or an empty element`)
	case len(url) > maxBackupText || !utf8.ValidString(url) || strings.ContainsFunc(url, unicode.IsControl):
		return fmt.Errorf("must be printable text of at most %d bytes", maxBackupText)
	}
	return nil
}

// Of returns the state if it is about the location, and otherwise nil.
func (s *BackupState) Of(url string) *BackupState {
	if url == "" || s.GetUrl() != url {
		return nil
	}
	return s
}

// Age returns the time since the last success or, without one, since the location was first used. If the
// date was set back beyond that, the age is unknown. It counts as the distance, since 0 would hide a stale backup.
func (s *BackupState) Age(now time.Time) time.Duration {
	since := cmp.Or(s.GetSuccessUnixMs(), s.GetSinceUnixMs())
	return now.Sub(time.UnixMilli(since)).Abs()
}

// After returns the state that follows a node's report. A repeated report changes nothing. s may be
// nil, and is not changed.
func (s *BackupState) After(r *BackupReport, nodeID uint64) *BackupState {
	next := &BackupState{Url: r.Url, SinceUnixMs: r.UnixMs}
	if s.Of(r.Url) != nil {
		next = proto.CloneOf(s)
	}
	if r.Revision > 0 {
		next.SuccessUnixMs, next.Revision, next.File, next.IntervalMs = r.UnixMs, r.Revision, boundedText(r.File), r.IntervalMs
	}
	if r.Revision > 0 || r.Error != "" {
		next.Error, next.NodeId = boundedText(r.Error), nodeID
	}
	return next
}

func boundedText(text string) string {
	return strings.ToValidUTF8(text[:min(len(text), maxBackupText)], "")
}
