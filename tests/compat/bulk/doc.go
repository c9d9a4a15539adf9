// Package bulk compares the shipped hawser binary with a real etcd on stores that are large enough
// to cross the thresholds of its caches and shortcuts.
//
// A seed draws a mix: the members, the shapes of keys and values, and the weight of each action. The
// run grows the store to its size, and then performs every action at least once. Each request goes to
// both servers, and each read to every running member. A seed repeats the requests, but not the timing.
//
// Two seeds out of each four compare a tenant, beside neighbours that write and compact at other times.
//
// TestSmallStore and TestSmallTenant run one fixed seed. TestLargeStores runs if one of the first four variables is set,
// and starts seeds until it reaches a limit or one fails:
//
//	HAWSER_BULK_SEEDS=10      number of seeds
//	HAWSER_BULK_TIME=10m      elapsed time
//	HAWSER_BULK_CPU=2h        CPU time, servers included
//	HAWSER_BULK_SEED=7        the first seed (default: random); without a limit, the only one
//	HAWSER_BULK_KEYS=500000   live keys to reach (default: 100,000 to 150,000, by seed)
//	HAWSER_BULK_MEMBERS=3     members (default: 1 or 3, by seed)
//
// The server is compat.ShippedBinary.
package bulk
