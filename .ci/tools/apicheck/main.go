// Command apicheck fails if a module lacks anything that the Go API of an earlier release had:
//
//	apicheck RELEASE_DIR MODULE_DIR
//
// It leaves out commands and the packages under tests/ and internal/. It does compare the fields and methods of the
// internal types that exported declarations expose, and rejects a new declaration that exposes one. That includes a
// type that functions only take, because a program can make a value of it through an inferred type parameter.
//
// golang.org/x/exp/apidiff does not fit,
// because it reports every type that has moved to another package and left an alias.
package main

import (
	"errors"
	"fmt"
	"go/types"
	"os"
	"slices"
	"strings"

	"golang.org/x/tools/go/packages"
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "apicheck:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 2 {
		return errors.New("usage: apicheck RELEASE_DIR MODULE_DIR")
	}
	released, err := load(args[0])
	if err != nil {
		return err
	}
	current, err := load(args[1])
	if err != nil {
		return err
	}
	breaks, checked := compare(released, current)
	leaks := newLeaks(released, current)
	for _, b := range slices.Concat(breaks, leaks) {
		fmt.Println(b)
	}
	if len(breaks) > 0 {
		return fmt.Errorf("%d incompatible changes; keep released names working with aliases or forwarders", len(breaks))
	}
	if len(leaks) > 0 {
		return fmt.Errorf("%d new uses of internal types; unexport the declaration, or make the type public with an alias", len(leaks))
	}
	fmt.Printf("%d declarations in %d packages are compatible\n", checked, len(released))
	return nil
}

// load returns the product's importable packages by path.
func load(dir string) (map[string]*types.Package, error) {
	// Listing comes first, so that only these packages are compiled.
	listed, err := packages.Load(&packages.Config{Dir: dir, Mode: packages.NeedName | packages.NeedModule}, "./...")
	if err != nil {
		return nil, err
	}
	var paths []string
	for _, p := range listed {
		if p.Name != "main" && p.Module != nil && !strings.HasPrefix(p.PkgPath, p.Module.Path+"/tests/") && !isInternal(p.PkgPath) {
			paths = append(paths, p.PkgPath)
		}
	}
	if len(paths) == 0 {
		return nil, fmt.Errorf("%s has no Go packages", dir)
	}
	loaded, err := packages.Load(&packages.Config{Dir: dir, Mode: packages.NeedName | packages.NeedTypes}, paths...)
	if err != nil {
		return nil, err
	}
	if packages.PrintErrors(loaded) > 0 {
		return nil, fmt.Errorf("%s does not compile", dir)
	}
	product := make(map[string]*types.Package)
	for _, p := range loaded {
		product[p.PkgPath] = p.Types
	}
	return product, nil
}
