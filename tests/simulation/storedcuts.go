package simulation

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"

	"github.com/hawser-kv/hawser/internal/durable"
)

// storedInterval says that a range, as it was at an epoch, has no change above after, up to and including upTo.
type storedInterval struct {
	rangeID, epoch uint64
	after, upTo    int64
}

// storedCuts is what the rows of recovery.Marks say. The simulation decodes them itself.
type storedCuts struct {
	// revision is that of the newest cut, or 0.
	revision int64
	// current are the intervals that end at that cut, and ended all others.
	current, ended []storedInterval
}

func readStoredCuts(db pebble.Reader) (cuts storedCuts, _ error) {
	const numbersPerMark, numbersPerEarlierMark = 5, 4
	marksKey := durable.NodeKey("marks")
	it, err := db.NewIter(&pebble.IterOptions{LowerBound: marksKey, UpperBound: durable.NodeKey("marks0")})
	if err != nil {
		return storedCuts{}, err
	}
	for ok := it.First(); ok && err == nil; ok = it.Next() {
		var numbers []int64
		numbers, err = numbersOf(it.Key(), it.Value())
		switch isMarks := bytes.Equal(it.Key(), marksKey); {
		case err != nil:
		case isMarks && len(numbers)%numbersPerMark == 1:
			cuts.revision = numbers[0]
			for m := range slices.Chunk(numbers[1:], numbersPerMark) {
				id, epoch := uint64(m[0]), uint64(m[1])
				if last := m[2]; last != 0 {
					cuts.current = append(cuts.current, storedInterval{id, epoch, last, cuts.revision})
					cuts.ended = append(cuts.ended, storedInterval{id, epoch, m[3], m[4]})
				}
			}
		case !isMarks && len(numbers)%numbersPerEarlierMark == 0:
			id := binary.BigEndian.Uint64(it.Key()[len(marksKey)+1:])
			for m := range slices.Chunk(numbers, numbersPerEarlierMark) {
				cuts.ended = append(cuts.ended, storedInterval{id, uint64(m[0]), m[1], m[2]})
			}
		default:
			err = fmt.Errorf("the row %q has %d numbers", it.Key(), len(numbers))
		}
	}
	if err := errors.Join(err, it.Close()); err != nil {
		return storedCuts{}, err
	}
	return cuts, nil
}

func numbersOf(key, row []byte) (numbers []int64, _ error) {
	rest, err := durable.Rows{Format: 1, BigEndian: true}.Open("marks row", key, row)
	if err != nil {
		return nil, err
	}
	for number, size := binary.Uvarint(rest); size > 0; number, size = binary.Uvarint(rest) {
		numbers, rest = append(numbers, int64(number)), rest[size:]
	}
	if len(rest) > 0 {
		return nil, fmt.Errorf("the row %q is malformed: %x", key, row)
	}
	return numbers, nil
}

// reach returns the highest end of a range's intervals that continue a revision, or that revision.
func (c storedCuts) reach(rangeID, epoch uint64, revision int64) int64 {
	reach := revision
	for _, intervals := range [][]storedInterval{c.current, c.ended} {
		for _, q := range intervals {
			if q.rangeID == rangeID && q.epoch == epoch && q.after <= revision {
				reach = max(reach, q.upTo)
			}
		}
	}
	return reach
}
