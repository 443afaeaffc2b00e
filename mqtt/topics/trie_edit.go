package topics

import (
	"slices"
	"strings"
)

// A transaction owns the nodes that it has created or copied, and modifies no others. If it owns a node, it
// also owns the path from the root to that node.

// copyOnWrite returns n if tx owns it, and otherwise a copy that tx owns.
func (tx *Tx[V]) copyOnWrite(n *node[V]) *node[V] {
	if n.edit == tx.edit {
		return n
	}
	c := *n
	c.edit = tx.edit
	return &c
}

// writableChildren returns the children of n, first copying them unless tx owns them. tx must own n.
func (tx *Tx[V]) writableChildren(n *node[V]) *childSet[V] {
	switch {
	case n.children == nil:
		n.children = &childSet[V]{edit: tx.edit}
	case n.children.edit != tx.edit:
		c := *n.children
		c.edit = tx.edit
		c.sorted = slices.Clone(c.sorted)
		n.children = &c
	}
	return n.children
}

func (tx *Tx[V]) writableTable(t *table[V]) *table[V] {
	if t.edit == tx.edit {
		return t
	}
	c := *t
	c.edit = tx.edit
	c.nodes = slices.Clone(t.nodes)
	c.tables = slices.Clone(t.tables)
	return &c
}

// splitNode reduces a path-compressed node to its first level, and moves the rest of its filter and its value
// into a new child. tx must own n.
func (tx *Tx[V]) splitNode(n *node[V]) {
	tail, _ := n.tail()
	level, _, _ := strings.Cut(tail, "/")
	c := &node[V]{edit: tx.edit, text: tail, levelLen: uint16(len(level)), hasValue: true, value: n.value}
	var none V
	n.hasValue, n.value = false, none
	if len(n.text) > maxUncopiedFilter {
		n.text = strings.Clone(n.level()) // the level may outlive the filter, and must not keep it in memory
	} else {
		n.text = n.level()
	}
	tx.setChild(n, c)
}

// setChild makes c a child of n, replacing any child with the same level. tx must own n.
func (tx *Tx[V]) setChild(n, c *node[V]) {
	k := tx.writableChildren(n)
	switch c.level() {
	case "+":
		k.plus = c
		return
	case "#":
		k.multi = c
		return
	}
	if k.hashed != nil {
		var added bool
		k.hashed, added = tx.tablePut(k.hashed, c, tx.snap.hash.sum(c.level()), 0)
		if added {
			k.count++
		}
		return
	}
	i, found := searchLevel(k.sorted, c.level())
	if found {
		k.sorted[i] = c
		return
	}
	k.count++
	if k.count <= maxSorted {
		k.sorted = slices.Insert(k.sorted, i, c)
		return
	}
	k.hashed = &table[V]{edit: tx.edit}
	for _, old := range append(k.sorted, c) {
		k.hashed, _ = tx.tablePut(k.hashed, old, tx.snap.hash.sum(old.level()), 0)
	}
	k.sorted = nil
}

// removeChild removes the child of n with the given level, which must exist. tx must own n.
func (tx *Tx[V]) removeChild(n *node[V], level string) {
	k := tx.writableChildren(n)
	switch {
	case level == "+":
		k.plus = nil
	case level == "#":
		k.multi = nil
	case k.hashed != nil:
		k.hashed = tx.tableDelete(k.hashed, level, tx.snap.hash.sum(level), 0)
		if k.count--; k.count <= minHashed {
			k.sorted = k.hashed.appendTo(nil)
			slices.SortFunc(k.sorted, compareLevels)
			k.hashed = nil
		}
	default:
		i, _ := searchLevel(k.sorted, level)
		k.sorted = slices.Delete(k.sorted, i, i+1)
		k.count--
	}
	if k.count == 0 && k.plus == nil && k.multi == nil {
		n.children = nil
	}
}

// tablePut returns t or a copy of it that contains n, which replaces any node with the same level.
func (tx *Tx[V]) tablePut(t *table[V], n *node[V], hash uint64, depth int) (_ *table[V], added bool) {
	t = tx.writableTable(t)
	if depth == tableDepth {
		i, found := searchLevel(t.nodes, n.level())
		if found {
			t.nodes[i] = n
		} else {
			t.nodes = slices.Insert(t.nodes, i, n)
		}
		return t, !found
	}
	bit := slotBit(hash, depth)
	i, j := countBitsBelow(t.leaves, bit), countBitsBelow(t.branches, bit)
	switch {
	case t.branches&bit != 0:
		t.tables[j], added = tx.tablePut(t.tables[j], n, hash, depth+1)
		return t, added
	case t.leaves&bit == 0:
		t.leaves |= bit
		t.nodes = slices.Insert(t.nodes, i, n)
		return t, true
	case t.nodes[i].level() == n.level():
		t.nodes[i] = n
		return t, false
	}
	// The slot now has two nodes, so both move into a subtable.
	old := t.nodes[i]
	sub := &table[V]{edit: tx.edit}
	sub, _ = tx.tablePut(sub, old, tx.snap.hash.sum(old.level()), depth+1)
	sub, _ = tx.tablePut(sub, n, hash, depth+1)
	t.leaves &^= bit
	t.nodes = slices.Delete(t.nodes, i, i+1)
	t.branches |= bit
	t.tables = slices.Insert(t.tables, j, sub)
	return t, true
}

// tableDelete returns t or a copy of it without the node for level, which must exist. A subtable that is left
// with one node is replaced by that node.
func (tx *Tx[V]) tableDelete(t *table[V], level string, hash uint64, depth int) *table[V] {
	t = tx.writableTable(t)
	if depth == tableDepth {
		i, _ := searchLevel(t.nodes, level)
		t.nodes = slices.Delete(t.nodes, i, i+1)
		return t
	}
	bit := slotBit(hash, depth)
	i, j := countBitsBelow(t.leaves, bit), countBitsBelow(t.branches, bit)
	if t.leaves&bit != 0 {
		t.leaves &^= bit
		t.nodes = slices.Delete(t.nodes, i, i+1)
		return t
	}
	sub := tx.tableDelete(t.tables[j], level, hash, depth+1)
	if len(sub.nodes) != 1 || len(sub.tables) != 0 {
		t.tables[j] = sub
		return t
	}
	t.branches &^= bit
	t.tables = slices.Delete(t.tables, j, j+1)
	t.leaves |= bit
	t.nodes = slices.Insert(t.nodes, i, sub.nodes[0])
	return t
}
