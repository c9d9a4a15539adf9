package placementpb

// The values of StoreStatus.UnfitReason. They appear in JSON and in metrics.
const (
	UnfitDiskStalled   = "disk-stalled"
	UnfitSnapshotsFail = "snapshots-fail"
	UnfitUnreachable   = "unreachable"
)
