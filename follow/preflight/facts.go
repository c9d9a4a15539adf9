// Package preflight says what will break when clients move from a source to its follower. It judges facts about both,
// and calls neither.
package preflight

import (
	"time"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/placementpb"
	"github.com/hawser-kv/hawser/proxy/standby"
)

// Facts are the input of a check, which says what will break when the clients move. grpcsource gathers those of the source.
type Facts struct {
	Cluster Cluster
	// Source is nil if it could not be surveyed.
	Source *Source
	// Refusal, unless nil, is why the start is refused or the source could not be surveyed.
	Refusal error
	// Settings and Forward are those of the start that is checked, or else the stored ones.
	Settings *adminpb.FollowSource
	Forward  bool
	// Status is nil if a start is checked.
	Status *adminpb.FollowStatus
}

// Cluster describes the follower. Its flags are those of the server that runs the check.
type Cluster struct {
	// Tenant is set if the follower is one of its tenants, which has Prefix.
	Tenant   bool
	Prefix   []byte
	Revision int64
	// OpenURL is an address at which clients need no certificate, or empty.
	OpenURL string
	// CertificateUsers is --client-cert-auth.
	CertificateUsers bool
	AuthEnabled      bool
	// SampleToken is a JWT of this cluster for a user that does not exist. It is empty if the cluster
	// cannot sign one.
	SampleToken                string
	MaxRequestBytes, MaxTxnOps int
	// QuotaBytes is 0 if there is no quota.
	QuotaBytes       int64
	AutoCompaction   bool
	ScheduledBackups bool
	Policy           *placementpb.Policy
	Rules            *placementpb.Rules
}

// Source is what a survey has found.
type Source struct {
	standby.SourceIdentity
	Endpoints []Endpoint
	// Watched is the longest time for which the survey has counted the calls of other clients.
	Watched time.Duration
	// Members counts the voting members.
	Members int
	// AuthEnabled is false if AuthUnknown is set.
	AuthEnabled, AuthUnknown bool
	// Lenient is true if it lists its members to anonymous callers although authentication is on. The
	// releases of etcd that do so also leave compactions and most lease calls unchecked.
	Lenient bool
	// RejectsToken is true unless it has verified Cluster.SampleToken.
	RejectsToken bool
	// MaxRequestBytes is 0 unless it exceeds the follower's. It may be a lower bound.
	MaxRequestBytes int
	// MoreTxnOps is true if it accepts a longer transaction than the follower.
	MoreTxnOps bool
	// Compacted is true if it has ever been.
	Compacted bool
	UsedBytes int64
	Revision  int64
	// NoQuota is true for a Hawser that has none. Its SourceMetrics.QuotaBytes then has the size of the disk.
	NoQuota bool
	// These are the settings of a Hawser that following does not copy.
	ScheduledBackups bool
	Quotas           []*adminpb.Quota
	Limits           []*adminpb.Limit
	Rules            []*adminpb.RuleStatus
	// Unchecked has the errors of the questions that got no answer.
	Unchecked []error
}

// Endpoint is one address of the source.
type Endpoint struct {
	Address string
	// Err says why it cannot be used. The other fields are then empty.
	Err      error
	MemberID uint64
	Proxy    bool
	Version  string
	// Metrics is nil if MetricsErr is not, and for a proxy.
	Metrics    *SourceMetrics
	MetricsErr error
}

// SourceMetrics are those of one member.
type SourceMetrics struct {
	// QuotaBytes is 0 if etcd has no quota. For Hawser, see Source.NoQuota.
	QuotaBytes int64
	// Compactions counts the calls of Compact since the member started.
	Compactions int64
	// Calls counts those that others than followers have made within Source.Watched.
	Calls int64
	// WatchStreams include a follower's. Both kinds of stream were open at the last two samples.
	WatchStreams, KeepAliveStreams int64
	// Relays is how many of an etcd's watch streams relay the watchers of a tenant.
	Relays int64
	// MaybeKeepAliveStreams are further ones, which may also be forwarded renewals.
	MaybeKeepAliveStreams int64
}
