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
	c := comparison{moved: movedTypes(released, current), seen: make(map[[2]string]bool)}
	c.declarations(describe(released, nil), describe(current, c.moved))
	return c.breaks, c.checked
}

type comparison struct {
	moved map[*types.TypeName]string
	// seen are the released and current names of the hidden types that were compared.
	seen    map[[2]string]bool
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
				// A pointer that a function only takes gives its caller no value to use.
				if at := slices.Index(was.inputs, types.Type(t)); at >= 0 {
					was.inputs = slices.Delete(was.inputs, at, at+1)
				} else {
					c.hiddenType(t, is.hidden[i])
				}
			}
		}
	}
}

func (c *comparison) hiddenType(was, is *types.Named) {
	if pair := [2]string{was.String(), is.String()}; !c.seen[pair] {
		c.seen[pair] = true
		c.declarations(describeType(was.String(), was, nil), describeType(was.String(), is, c.moved))
	}
}

// newLeaks returns the unreleased declarations that use an internal type for which no package has an exported alias.
func newLeaks(released, current map[string]*types.Package) (leaks []string) {
	aliased := make(map[*types.TypeName]bool)
	for _, p := range current {
		for _, name := range p.Scope().Names() {
			if alias, ok := p.Scope().Lookup(name).(*types.TypeName); ok && alias.Exported() {
				if named, ok := types.Unalias(alias.Type()).(*types.Named); ok {
					aliased[named.Obj()] = true
				}
			}
		}
	}
	old := describe(released, nil)
	for name, d := range describe(current, nil) {
		if _, ok := old[name]; ok {
			continue
		}
		for _, t := range d.hidden {
			if isInternal(t.Obj().Pkg().Path()) && !aliased[t.Obj()] {
				leaks = append(leaks, fmt.Sprintf("%s: exposes %s", name, t))
			}
		}
	}
	slices.Sort(leaks)
	return slices.Compact(leaks)
}
