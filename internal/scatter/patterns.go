package scatter

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
)

// PatternHelp lists what ParsePattern reads.
const PatternHelp = "hex, HEX, digits, letters, alphanumeric, bytes, or numbers such as 1..5000000 or 0000..9999"

const digits, lowerCase, upperCase = "0123456789", "abcdefghijklmnopqrstuvwxyz", "ABCDEFGHIJKLMNOPQRSTUVWXYZ"

// Pattern describes what follows the prefix in keys that are still to be written.
type Pattern interface {
	// suffix returns a boundary that has part/parts of the keys on its left.
	suffix(part, parts int) []byte
}

var numberSpan = regexp.MustCompile(`^([0-9]{1,15})\.\.([0-9]{1,15})$`)

// ParsePattern reads one of PatternHelp. Numbers are padded with zeros to the length of the first.
func ParsePattern(text string) (Pattern, error) {
	switch text {
	case "hex":
		return alphabet(digits + lowerCase[:6]), nil
	case "HEX":
		return alphabet(digits + upperCase[:6]), nil
	case "digits":
		return alphabet(digits), nil
	case "letters":
		return alphabet(lowerCase), nil
	case "alphanumeric":
		return alphabet(digits + upperCase + lowerCase), nil
	case "bytes":
		all := make(alphabet, 256)
		for i := range all {
			all[i] = byte(i)
		}
		return all, nil
	}
	if m := numberSpan.FindStringSubmatch(text); m != nil {
		first, _ := strconv.Atoi(m[1]) // 15 digits fit.
		last, _ := strconv.Atoi(m[2])
		if first < last && len(m[1]) <= len(m[2]) {
			return numbers{first: first, last: last, minDigits: len(m[1]), maxDigits: len(m[2])}, nil
		}
	}
	return nil, fmt.Errorf("%.40q is not one of %s", text, PatternHelp)
}

// ByPattern returns the ascending boundaries that cut the expected keys of a prefix into equal parts.
func ByPattern(prefix []byte, p Pattern, parts int) (boundaries [][]byte) {
	for part := 1; part < parts; part++ {
		if suffix := p.suffix(part, parts); len(suffix) > 0 {
			boundaries = append(boundaries, slices.Concat(prefix, suffix))
		}
	}
	return slices.CompactFunc(boundaries, bytes.Equal)
}

// alphabet is the pattern of random texts. Its characters ascend.
type alphabet []byte

// suffix writes part/parts as a fraction in the alphabet, until it is exact or within 1% of a part.
func (a alphabet) suffix(part, parts int) (suffix []byte) {
	for rest, precision := part, 1; rest > 0 && precision < 100*parts; precision *= len(a) {
		rest *= len(a)
		suffix, rest = append(suffix, a[rest/parts]), rest%parts
	}
	return suffix
}

// numbers is the pattern of consecutive decimal numbers. As keys they sort by their text, so 10 comes before 9.
type numbers struct{ first, last, minDigits, maxDigits int }

func (n numbers) suffix(part, parts int) []byte {
	wanted := (n.last - n.first + 1) * part / parts
	at := sort.Search(powerOfTen(n.maxDigits)-1, func(at int) bool { return n.before(at) >= wanted })
	return []byte(strings.TrimRight(fmt.Sprintf("%0*d", n.maxDigits, at), "0"))
}

// before counts the numbers that sort before a boundary, which is given with zeros appended up to maxDigits.
func (n numbers) before(boundary int) (count int) {
	for length := n.minDigits; length <= n.maxDigits; length++ {
		lowest, unit := n.first, powerOfTen(n.maxDigits-length)
		if length > n.minDigits {
			lowest = powerOfTen(length - 1)
		}
		count += max(0, min(n.last+1, (boundary+unit-1)/unit)-lowest)
	}
	return count
}

func powerOfTen(exponent int) int {
	power := 1
	for range exponent {
		power *= 10
	}
	return power
}
