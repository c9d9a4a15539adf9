package placementpb

// UnfitDiskStalled is the value of StoreStatus.UnfitReason for a member whose syncs do not return.
const UnfitDiskStalled = "disk-stalled"
