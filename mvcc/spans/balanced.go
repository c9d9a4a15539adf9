package spans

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

// Insert adds an item; the tree has none that is equal to it.
func (t *Balanced[V, O]) Insert(item V) *Node[V] {
	n := &Node[V]{Item: item}
	t.edit(&edit[V, O]{tree: t, at: &n.Item, by: inserter[V]{}, fresh: n})
	return n
}

// Remove takes a node of the tree out.
func (t *Balanced[V, O]) Remove(n *Node[V]) {
	t.edit(&edit[V, O]{tree: t, at: &n.Item, by: remover[V]{}})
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

// editor says what becomes of an item.
type editor[V any] interface {
	// edited is called once with the item that is equal to the one that is looked for, or
	// with that itself if there is none. It may change what Compare does not look at, and
	// nothing that those above know, and says whether the tree is to have it.
	edited(item *V, found bool) (keep bool)
}

type inserter[V any] struct{}

func (inserter[V]) edited(_ *V, found bool) (keep bool) {
	if found {
		panic("spans: an item is in the tree already")
	}
	return true
}

type remover[V any] struct{}

func (remover[V]) edited(_ *V, found bool) (keep bool) {
	if !found {
		panic("spans: an item is not in the tree")
	}
	return false
}

// edit is one change of a tree: what by says of the item that is equal to at. A new item gets
// the node fresh, if there is one.
type edit[V any, O Order[V]] struct {
	tree  *Balanced[V, O]
	at    *V
	by    editor[V]
	fresh *Node[V]
	nodes int
}

func (t *Balanced[V, O]) edit(e *edit[V, O]) {
	t.root = e.in(t.root)
	if t.root != nil {
		t.root.up = nil
	}
}

// in returns the subtree n after the edit.
func (e *edit[V, O]) in(n *Node[V]) *Node[V] {
	t := e.tree
	if n == nil {
		if !e.by.edited(e.at, false) {
			return nil
		}
		if n = e.fresh; n == nil {
			n = &Node[V]{Item: *e.at}
		}
		t.update(n)
		return n
	}
	e.nodes++
	switch c := t.order.Compare(e.at, &n.Item); {
	case c < 0:
		n.Left = e.in(n.Left)
	case c > 0:
		n.Right = e.in(n.Right)
	default:
		if e.by.edited(&n.Item, true) {
			return n
		}
		if n.Right == nil {
			return n.Left
		}
		next, rest := e.withoutFirst(n.Right)
		next.Left, next.Right = n.Left, rest
		n = next
	}
	return t.balanced(n)
}

// withoutFirst takes the first node out of a subtree.
func (e *edit[V, O]) withoutFirst(n *Node[V]) (first, rest *Node[V]) {
	e.nodes++
	if n.Left == nil {
		return n, n.Right
	}
	first, n.Left = e.withoutFirst(n.Left)
	return first, e.tree.balanced(n)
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
