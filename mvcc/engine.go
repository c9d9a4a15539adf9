package mvcc

import (
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/sstable/colblk"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// formatMajorVersion is fixed because Pebble upgrades a store to it on opening, after which
// older binaries cannot open the store. A dependency update must not do that.
const formatMajorVersion = pebble.FormatValueSeparation

const (
	// bloomBitsPerKey costs 10 bits a version in memory when cached and leaves
	// one of a hundred look-ups of a missing key to read a block.
	bloomBitsPerKey = 10

	// keyBundleSize is the number of user keys that share a key prefix in a
	// columnar block; Pebble's default.
	keyBundleSize = 16

	// blockSizeBytes: lists read blocks in order and gain from large ones,
	// point reads pay for them on a miss of the cache.
	blockSizeBytes      = 16 << 10
	indexBlockSizeBytes = 128 << 10

	// flushBlockSizeBytes also applies to the blob files of a flush. Their values are in no useful
	// order, so every read decompresses a block for one value.
	flushBlockSizeBytes = 4 << 10

	// File sizes include the values that an SSTable refers to. Small ones would mean many blob
	// files, and many references to each.
	flushFileBytes = 16 << 20
	baseFileBytes  = 32 << 20
	fileBytes      = 64 << 20

	// baseLevelBytes is the size of the level below level 0. Under random writes, every few flushes
	// rewrite all of it, and those of small values have only some megabytes each.
	baseLevelBytes = 64 << 20

	// maxLevel0Files makes level 0 due for compaction even if its SSTables hardly overlap. Each may be
	// in a sublevel of its own, and every iterator merges all sublevels.
	maxLevel0Files = 64
)

// EngineOptions returns the options of a node's engine on fs. Comparer, key
// schema and format version belong to the stored data and must stay as they
// are; cache, sizes, concurrency and listeners are the caller's to set.
func EngineOptions(fs vfs.FS) *pebble.Options {
	schema := colblk.DefaultKeySchema(Comparer, keyBundleSize)
	opts := &pebble.Options{
		FS:                         fs,
		Comparer:                   Comparer,
		FormatMajorVersion:         formatMajorVersion,
		KeySchema:                  schema.Name,
		KeySchemas:                 sstable.MakeKeySchemas(&schema),
		L0CompactionThreshold:      6,
		L0CompactionFileThreshold:  maxLevel0Files,
		L0StopWritesThreshold:      1000,
		LBaseMaxBytes:              baseLevelBytes,
		CompactionConcurrencyRange: func() (lower, upper int) { return 1, 2 },
	}
	opts.Experimental.ShortAttributeExtractor = ratioAttribute
	opts.Experimental.EnableColumnarBlocks = func() bool { return true }
	opts.Experimental.ValueSeparationPolicy = func() pebble.ValueSeparationPolicy {
		return pebble.ValueSeparationPolicy{Enabled: false}
	}
	for i := range opts.Levels {
		opts.Levels[i].BlockSize = blockSizeBytes
		opts.Levels[i].IndexBlockSize = indexBlockSizeBytes
		opts.Levels[i].FilterPolicy = bloom.FilterPolicy(bloomBitsPerKey)
		opts.TargetFileSizes[i] = fileBytes
	}
	opts.Levels[0].BlockSize = flushBlockSizeBytes
	opts.TargetFileSizes[0], opts.TargetFileSizes[1] = flushFileBytes, baseFileBytes
	return opts
}
