package main

import (
	"fmt"
	"go/types"
	"maps"
	"slices"
)

// compare returns the declarations of released that current has lost or changed, and how many it
// checked. The values of constants may change. A hidden type may move and change its name, but must
// keep its fields and methods.
func compare(released, current map[string]*types.Package) (breaks []string, checked int) {
	c := newComparison(released, current)
	return c.breaks, c.checked
}

func newComparison(released, current map[string]*types.Package) *comparison {
	c := &comparison{
		moved: movedTypes(released, current), seen: make(map[[2]string]bool), successors: make(map[string]string),
		added: make(map[string]declaration),
	}
	c.declarations(describe(released, nil), describe(current, c.moved))
	return c
}

type comparison struct {
	moved map[*types.TypeName]string
	// seen are the released and current names of the hidden types that were compared.
	seen map[[2]string]bool
	// successors has the current name of each hidden type, by its released name.
	successors map[string]string
	// added are the fields and methods that the released hidden types have gained.
	added   map[string]declaration
	breaks  []string
	checked int
}

func (c *comparison) declarations(old, now map[string]declaration) {
	c.checked += len(old)
	for _, name := range slices.Sorted(maps.Keys(old)) {
		was := old[name]
		switch is, ok := now[name]; {
		case !ok:
			c.breaks = append(c.breaks, name+": removed")
		case is.text != was.text:
			c.breaks = append(c.breaks, fmt.Sprintf("%s: changed from %s to %s", name, was.text, is.text))
		default:
			for i, t := range was.hidden {
				c.sameSuccessor(name, t, is.hidden[i])
				c.hiddenType(t, is.hidden[i])
			}
		}
	}
}

// sameSuccessor requires that a hidden type is still one type, because a program can pass the result of one
// declaration to another.
func (c *comparison) sameSuccessor(declaration string, was, is *types.Named) {
	first, ok := c.successors[was.String()]
	if !ok {
		c.successors[was.String()] = is.String()
	} else if first != is.String() {
		c.breaks = append(c.breaks, fmt.Sprintf("%s: %s has become both %s and %s", declaration, was, first, is))
	}
}

func (c *comparison) hiddenType(was, is *types.Named) {
	if pair := [2]string{was.String(), is.String()}; !c.seen[pair] {
		c.seen[pair] = true
		old, now := describeType(was.String(), was, nil), describeType(was.String(), is, c.moved)
		c.declarations(old, now)
		maps.Copy(c.added, unreleased(old, now))
	}
}

// unreleased returns the declarations of now that old lacks.
func unreleased(old, now map[string]declaration) map[string]declaration {
	added := maps.Clone(now)
	for name := range old {
		delete(added, name)
	}
	return added
}

// newLeaks returns the unreleased declarations that use an internal type for which no package has an exported alias.
// A new member of an exposed internal type counts if it exposes a further one.
func newLeaks(released, current map[string]*types.Package) (leaks []string) {
	added, c := unreleased(describe(released, nil), describe(current, nil)), newComparison(released, current)
	exposed := slices.Collect(maps.Values(c.successors))
	aliased := make(map[*types.TypeName]bool)
	for path, p := range current {
		for _, name := range p.Scope().Names() {
			if alias, ok := p.Scope().Lookup(name).(*types.TypeName); ok && alias.Exported() {
				if named, ok := types.Unalias(alias.Type()).(*types.Named); ok {
					aliased[named.Obj()] = true
					if slices.Contains(exposed, named.String()) { // Only its members in c.added are new.
						added = unreleased(describeType(path+"."+name, named, nil), added)
					}
				}
			}
		}
	}
	for name, d := range c.added {
		d.hidden = slices.DeleteFunc(d.hidden, func(t *types.Named) bool { return slices.Contains(exposed, t.String()) })
		added[name] = d
	}
	for name, d := range added {
		for _, t := range d.hidden {
			if isInternal(t.Obj().Pkg().Path()) && !aliased[t.Obj()] {
				leaks = append(leaks, fmt.Sprintf("%s: exposes %s", name, t))
			}
		}
	}
	slices.Sort(leaks)
	return slices.Compact(leaks)
}
