package spans

import "cmp"

// Balanced is a balanced search tree (AVL). Adding and removing go into O(log n)
// nodes. What an item knows of its subtree is brought up to date from the leaves
// upwards, in every node whose subtree has changed. Only searches are safe for
// concurrent use. The zero value is empty.
type Balanced[V any, O Order[V]] struct {
	order O
	root  *Node[V]
}

// Order is a type without state that arranges the items of a tree.
type Order[V any] interface {
	Compare(a, b *V) int
	// Refresh says what an item knows of its subtree, given that those below it do.
	Refresh(n *Node[V])
}

// Node stays where it is in memory for as long as its item is in the tree. Searches
// follow Left and Right, which only the tree changes.
type Node[V any] struct {
	Item V
	// height is the length of the longest path down; those of Left and Right differ
	// by one at most.
	height          int
	Left, Right, up *Node[V]
}

// Root returns the topmost node, nil if the tree is empty.
func (t *Balanced[V, O]) Root() *Node[V] { return t.root }

// find returns the link to the item that is equal to one, or the nil link where that belongs. up is the node
// that has the link, and nodes how many it went into.
func (t *Balanced[V, O]) find(item *V) (link **Node[V], up *Node[V], nodes int) {
	for link = &t.root; *link != nil; {
		nodes++
		n := *link
		switch c := t.order.Compare(item, &n.Item); {
		case c < 0:
			link, up = &n.Left, n
		case c > 0:
			link, up = &n.Right, n
		default:
			return link, up, nodes
		}
	}
	return link, up, nodes
}

// linkTo returns the link to a node of the tree.
func (t *Balanced[V, O]) linkTo(n *Node[V]) **Node[V] {
	switch {
	case t.root == n:
		return &t.root
	case n.up != nil && n.up.Left == n:
		return &n.up.Left
	case n.up != nil && n.up.Right == n:
		return &n.up.Right
	}
	panic("spans: an item is not in the tree")
}

// Insert adds an item; the tree has none that is equal to it.
func (t *Balanced[V, O]) Insert(item V) *Node[V] {
	n := &Node[V]{Item: item}
	link, up, _ := t.find(&n.Item)
	if *link != nil {
		panic("spans: an item is in the tree already")
	}
	*link, n.up = n, up
	t.rebalance(n)
	return n
}

// Remove takes a node of the tree out. If it has two children, its successor takes its place.
func (t *Balanced[V, O]) Remove(n *Node[V]) {
	link, heir, lowest := t.linkTo(n), cmp.Or(n.Right, n.Left), n.up
	if n.Left != nil && n.Right != nil {
		for heir.Left != nil {
			heir = heir.Left
		}
		if lowest = heir; heir != n.Right {
			lowest = heir.up
			lowest.Left = heir.Right
			heir.Right, n.Right.up = n.Right, heir
		}
		heir.Left = n.Left
	}
	if *link = heir; heir != nil {
		heir.up = n.up
	}
	t.rebalance(lowest)
}

// rebalance balances and refreshes the subtrees from n up to the root, after that of n has changed.
func (t *Balanced[V, O]) rebalance(n *Node[V]) {
	for n != nil {
		link, up := t.linkTo(n), n.up
		*link = t.balanced(n)
		(*link).up, n = up, up
	}
}

// Refreshed tells that an item has changed: what those above know of it is wrong.
func (t *Balanced[V, O]) Refreshed(n *Node[V]) {
	for ; n != nil; n = n.up {
		t.order.Refresh(n)
	}
}

// Each calls fn for every item, in order.
func (t *Balanced[V, O]) Each(fn func(*V)) { t.root.each(fn) }

func (n *Node[V]) each(fn func(*V)) {
	if n != nil {
		n.Left.each(fn)
		fn(&n.Item)
		n.Right.each(fn)
	}
}

// balanced returns the subtree of n, whose children are in balance, after one of
// them has grown or shrunk by one.
func (t *Balanced[V, O]) balanced(n *Node[V]) *Node[V] {
	switch d := n.Left.depth() - n.Right.depth(); {
	case d > 1:
		if n.Left.Left.depth() < n.Left.Right.depth() {
			n.Left = t.rotatedLeft(n.Left)
		}
		return t.rotatedRight(n)
	case d < -1:
		if n.Right.Right.depth() < n.Right.Left.depth() {
			n.Right = t.rotatedRight(n.Right)
		}
		return t.rotatedLeft(n)
	}
	t.update(n)
	return n
}

func (t *Balanced[V, O]) rotatedLeft(n *Node[V]) *Node[V] {
	top := n.Right
	n.Right, top.Left = top.Left, n
	t.update(n)
	t.update(top)
	return top
}

func (t *Balanced[V, O]) rotatedRight(n *Node[V]) *Node[V] {
	top := n.Left
	n.Left, top.Right = top.Right, n
	t.update(n)
	t.update(top)
	return top
}

// update brings what n knows of its subtree up to date.
func (t *Balanced[V, O]) update(n *Node[V]) {
	n.height = 1 + max(n.Left.depth(), n.Right.depth())
	if n.Left != nil {
		n.Left.up = n
	}
	if n.Right != nil {
		n.Right.up = n
	}
	t.order.Refresh(n)
}

func (n *Node[V]) depth() int {
	if n == nil {
		return 0
	}
	return n.height
}
