package feature

import "github.com/hawser-kv/hawser/proto/placementpb"

// The features of cluster version 2.
var (
	MemberChanges = Feature{placementpb.Version2, "changes of members"}
	TokenSecret   = Feature{placementpb.Version2, "signed simple tokens"}
	Planner       = Feature{placementpb.Version2, "the planner's moves and merges"}
	Proxies       = Feature{placementpb.Version2, "standalone proxies"}
	PacedCuts     = Feature{placementpb.Version2, "paced cuts"}
	ReplicaChecks = Feature{placementpb.Version2, "checks of replicas"}
	IndexRebuilds = Feature{placementpb.Version2, "rebuilds of indexes"}
	RecoveryMarks = Feature{placementpb.Version2, "recovery marks"}
)

// The features of cluster version 3.
var (
	FastRanges       = Feature{placementpb.Version3, "fast ranges"}
	Delegation       = Feature{placementpb.Version3, "delegated requests"}
	CompressedValues = Feature{placementpb.Version3, "compressed values"}
	Following        = Feature{placementpb.Version3, "follower clusters"}
	Policies         = Feature{placementpb.Version3, "quotas and limits"}
	ScheduledBackups = Feature{placementpb.Version3, "scheduled backups"}
	Joins            = Feature{placementpb.Version3, "joins"}
)

// The features of cluster version 4.
var (
	Tenants           = Feature{placementpb.Version4, "tenants"}
	FastRangesSetting = Feature{placementpb.Version4, "changes of fast-ranges"}
	FastRangeReports  = Feature{placementpb.Version4, "reports of fast ranges"}
	UrgentSnapshots   = Feature{placementpb.Version4, "urgent snapshots"}
	Copysets          = Feature{placementpb.Version4, "copysets"}
	CompactMetaGroup  = Feature{placementpb.Version4, "members without a meta replica"}
	PartialCuts       = Feature{placementpb.Version4, "partial cuts"}
	QuorumPanels      = Feature{placementpb.Version4, "confirmations by a part of the voters"}
	QuietLinks        = Feature{placementpb.Version4, "idle links without probes"}
	EmptyLatches      = Feature{placementpb.Version4, "latches of no key"}
)

// The features of cluster version 5.
var (
	TenantHistory       = Feature{placementpb.Version5, "compactions that free a tenant's history"}
	HistoryQuotas       = Feature{placementpb.Version5, "history quotas"}
	Holds               = Feature{placementpb.Version5, "holds on history"}
	Timeline            = Feature{placementpb.Version5, "stored times of revisions"}
	TenantDefaults      = Feature{placementpb.Version5, "defaults for tenants"}
	ReadOnlyUsers       = Feature{placementpb.Version5, "read-only users"}
	Imports             = Feature{placementpb.Version5, "imports"}
	TenantMoves         = Feature{placementpb.Version5, "moves of tenants"}
	WideLeaseIDs        = Feature{placementpb.Version5, "wide lease IDs"}
	PersonalPermits     = Feature{placementpb.Version5, "auth revisions per user"}
	SharedTransactions  = Feature{placementpb.Version5, "transactions that share a meta entry"}
	WideWrites          = Feature{placementpb.Version5, "wide writes that close their ranges"}
	RelayedProxies      = Feature{placementpb.Version5, "relays for proxies"}
	OvertakingSnapshots = Feature{placementpb.Version5, "snapshots that overtake a split"}
)

// The features of cluster version 6.
var (
	CountHistory = Feature{placementpb.Version6, "stored history of key counts"}
	SweepRecords = Feature{placementpb.Version6, "records of completed index sweeps"}
	ClusterClock = Feature{placementpb.Version6, "times that all servers share"}
	Deposits     = Feature{placementpb.Version6, "transactions whose data bypasses the sequencer"}

	SourceRevisions = Feature{placementpb.Version6, "mod revisions of an import's source"}
	ForcedMoves     = Feature{placementpb.Version6, "forced promotions of tenants"}
)

// The features of cluster version 7.
var (
	RevisionTimes = Feature{placementpb.Version7, "times of revisions"}
	LatchStreams  = Feature{placementpb.Version7, "streams of latches"}
)
