package main

import (
	"fmt"
	"go/token"
	"go/types"
	"maps"
	"slices"
	"strings"
)

// movedTypes returns the released names of the types that these names are now aliases of.
func movedTypes(released, current map[string]*types.Package) map[*types.TypeName]string {
	moved := make(map[*types.TypeName]string)
	for _, path := range slices.Sorted(maps.Keys(released)) {
		scope := released[path].Scope()
		for _, name := range scope.Names() {
			old, ok := scope.Lookup(name).(*types.TypeName)
			if !ok || old.IsAlias() || current[path] == nil {
				continue
			}
			if now, ok := current[path].Scope().Lookup(name).(*types.TypeName); ok && now.IsAlias() {
				if named, ok := types.Unalias(now.Type()).(*types.Named); ok {
					moved[named.Obj()] = path + "." + name
				}
			}
		}
	}
	return moved
}

// declaration describes one thing that a program can use.
type declaration struct {
	text string
	// hidden are the types in text that the program cannot name, in order.
	hidden []*types.Named
}

// api collects declarations by name.
type api struct {
	declarations map[string]declaration
	moved        map[*types.TypeName]string
	// hidden are the hidden types that text has met since the last add.
	hidden []*types.Named
}

// describe returns the exported declarations of packages.
func describe(pkgs map[string]*types.Package, moved map[*types.TypeName]string) map[string]declaration {
	a := api{declarations: make(map[string]declaration), moved: moved}
	for path, p := range pkgs {
		for _, name := range p.Scope().Names() {
			if token.IsExported(name) {
				a.addObject(path+"."+name, p.Scope().Lookup(name))
			}
		}
	}
	return a.declarations
}

// describeType returns the declarations of one type under a name.
func describeType(name string, t types.Type, moved map[*types.TypeName]string) map[string]declaration {
	a := api{declarations: make(map[string]declaration), moved: moved}
	a.addType(name, t)
	return a.declarations
}

func (a *api) add(name, text string) {
	a.declarations[name] = declaration{text: text, hidden: a.hidden}
	a.hidden = nil
}

// isInternal reports whether other modules cannot import a package.
func isInternal(path string) bool { return strings.Contains("/"+path+"/", "/internal/") }

func (a *api) addObject(name string, o types.Object) {
	switch o.(type) {
	case *types.Const:
		a.add(name, "const "+a.text(o.Type()))
	case *types.Func: // may become a variable
		a.add(name, a.text(o.Type()))
	case *types.Var:
		a.add(name, a.text(o.Type()))
		a.add(name+" (assignable)", "")
	case *types.TypeName:
		a.addType(name, o.Type())
	}
}

func (a *api) addType(name string, t types.Type) {
	if _, ok := t.Underlying().(*types.Struct); ok {
		a.add(name, "struct")
		a.addFields(name, t, t, make(map[*types.Struct]bool))
	} else {
		// An interface is described whole, because a new method breaks its implementations.
		a.add(name, "type "+a.text(t.Underlying()))
	}
	if types.Comparable(t) {
		a.add(name+" (comparable)", "")
	}
	for receiver, t := range map[string]types.Type{name: t, "(*" + name + ")": types.NewPointer(t)} {
		for m := range types.NewMethodSet(t).Methods() {
			if m.Obj().Exported() {
				a.add(receiver+"."+m.Obj().Name(), a.text(m.Type()))
			}
		}
	}
}

// addFields adds the fields that outer has from inner, which is outer or a type embedded in it.
func (a *api) addFields(name string, outer, inner types.Type, seen map[*types.Struct]bool) {
	if p, ok := types.Unalias(inner).(*types.Pointer); ok {
		inner = p.Elem()
	}
	s, ok := inner.Underlying().(*types.Struct)
	if !ok || seen[s] {
		return
	}
	seen[s] = true
	for f := range s.Fields() {
		if found, index, _ := types.LookupFieldOrMethod(outer, true, nil, f.Name()); f.Exported() && found == f {
			a.add(name+"."+f.Name(), "field "+a.text(f.Type()))
			if len(index) == 1 {
				a.add(name+"."+f.Name()+" (in literals)", "")
			}
		}
		if f.Embedded() {
			a.addFields(name, outer, f.Type(), seen)
		}
	}
}

// text is a type without aliases and parameter names, and with moved types under their old names. A type
// that other modules cannot name is "hidden", whatever its name and package.
func (a *api) text(t types.Type) string {
	var parts []string
	switch t := types.Unalias(t).(type) {
	case *types.Named:
		name, moved := a.moved[t.Obj()]
		if p := t.Obj().Pkg(); !moved && p != nil && (isInternal(p.Path()) || !t.Obj().Exported()) {
			a.hidden = append(a.hidden, t)
			return "hidden"
		}
		if !moved {
			name, _, _ = strings.Cut(t.Origin().String(), "[")
		}
		for argument := range t.TypeArgs().Types() {
			name += "[" + a.text(argument) + "]"
		}
		return name
	case *types.Basic:
		return types.Typ[t.Kind()].Name()
	case *types.TypeParam:
		return fmt.Sprint("$", t.Index())
	case *types.Pointer:
		return "*" + a.text(t.Elem())
	case *types.Slice:
		return "[]" + a.text(t.Elem())
	case *types.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), a.text(t.Elem()))
	case *types.Map:
		return fmt.Sprintf("map[%s]%s", a.text(t.Key()), a.text(t.Elem()))
	case *types.Chan:
		return [...]string{types.SendRecv: "chan ", types.SendOnly: "chan<- ", types.RecvOnly: "<-chan "}[t.Dir()] + a.text(t.Elem())
	case *types.Tuple:
		for v := range t.Variables() {
			parts = append(parts, a.text(v.Type()))
		}
		return "(" + strings.Join(parts, ", ") + ")"
	case *types.Signature:
		params := a.text(t.Params())
		if t.Variadic() {
			params += "..."
		}
		return "func" + params + " " + a.text(t.Results())
	case *types.Struct:
		for f := range t.Fields() {
			parts = append(parts, f.Name()+" "+a.text(f.Type()))
		}
		return "struct{" + strings.Join(parts, "; ") + "}"
	case *types.Interface:
		for m := range t.Methods() {
			parts = append(parts, m.Name()+" "+a.text(m.Type()))
		}
		slices.Sort(parts)
		return "interface{" + strings.Join(parts, "; ") + "}"
	default:
		return t.String()
	}
}
