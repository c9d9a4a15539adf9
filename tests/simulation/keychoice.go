package simulation

import (
	"bytes"
	"slices"
)

// keyChooser draws the clients' keys and spans. Faults live at edges, so a share of its keys lie at or
// beside the start of a range, or a key that a request has just named.
type keyChooser struct {
	w *world
	// latest has the numbers of the last keys and span ends. next is its oldest element.
	latest [4]int
	next   int
}

// recent returns the number of a key that a request has just named.
func (k *keyChooser) recent() int { return k.latest[k.w.rng.IntN(len(k.latest))] }

func (k *keyChooser) atEdge() bool { return k.w.rng.IntN(100) < k.w.opt.mix.edgePercent }

func (k *keyChooser) remember(number int) {
	k.latest[k.next] = number
	k.next = (k.next + 1) % len(k.latest)
}

// number draws the number of a key.
func (k *keyChooser) number() int {
	w := k.w
	number := w.rng.IntN(w.keys())
	if k.atEdge() {
		if w.rng.IntN(3) == 0 {
			number = k.firstOfRange(number)
		} else {
			number = k.recent()
		}
		number += [...]int{-1, 0, 0, 1}[w.rng.IntN(4)]
		number = min(max(number, 0), w.keys()-1)
	}
	k.remember(number)
	return number
}

// firstOfRange returns the first of the clients' keys in the range that has a given one, as some member sees it.
func (k *keyChooser) firstOfRange(number int) int {
	i := slices.IndexFunc(k.w.nodes, func(n *simNode) bool { return !n.down && n.core.Router.Directory() != nil })
	if i < 0 {
		return number
	}
	start := k.w.nodes[i].core.Router.Directory().Lookup(keyAt(number)).Start
	for number > 0 && bytes.Compare(keyAt(number-1), start) >= 0 {
		number--
	}
	return number
}

// spell returns the key with a number or, seldom, the very next key.
func (k *keyChooser) spell(number int) []byte {
	if k.atEdge() && k.w.rng.IntN(8) == 0 {
		return append(keyAt(number), 0)
	}
	return keyAt(number)
}

func (k *keyChooser) key() []byte { return k.spell(k.number()) }

// span draws an interval of some keys, or all of them.
func (k *keyChooser) span() (start, end []byte) {
	rng := k.w.rng
	if rng.IntN(4) == 0 {
		return []byte("k"), []byte("l")
	}
	from := k.number()
	to := from + 1 + rng.IntN(6)
	if k.atEdge() {
		other := k.number()
		to = max(from, other) + rng.IntN(2)
		from = min(from, other)
	}
	return k.spell(from), k.spell(max(to, from+1))
}
