package costs

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// items is a set of methods, options, commands and tasks.
type items map[string]bool

func TestEverythingHasACostClass(t *testing.T) {
	existing := items{}
	for name, m := range methods {
		existing[name] = true
		existing.addOptions(m.Input())
	}
	existing.addCommands(t)
	existing.addTasks(t)

	listed := items{}
	for _, o := range readScript(t) {
		if methods[o.name] != nil {
			listed[o.name] = true
			listed.addUsed(o.message(t, func(string) any { return 1 }).ProtoReflect())
		}
	}
	eachLine(t, "stated.txt", func(line int, words []string) {
		parseClass(t, words[0])
		for _, item := range expandBraces(words[1:]) {
			if !existing[item] || listed[item] {
				t.Errorf("stated.txt:%d: %s does not exist, or is already listed", line, item)
			}
			listed[item] = true
		}
	})
	for _, item := range slices.Sorted(maps.Keys(existing)) {
		if !listed[item] {
			t.Errorf("%s has no cost class: add it to testdata/measured.txt, or else to stated.txt", item)
		}
	}
}

// expandBraces turns a{b,c}d into abd and acd.
func expandBraces(words []string) (expanded []string) {
	for _, word := range words {
		prefix, rest, _ := strings.Cut(word, "{")
		list, suffix, _ := strings.Cut(rest, "}")
		for choice := range strings.SplitSeq(list, ",") {
			expanded = append(expanded, prefix+choice+suffix)
		}
	}
	return expanded
}

func optionName(f protoreflect.FieldDescriptor) string {
	return fmt.Sprintf("%s.%s", f.Parent().Name(), f.Name())
}

// addOptions adds the fields of a message and of those within it, and each value of an enum but its default.
func (s items) addOptions(m protoreflect.MessageDescriptor) {
	for i := range m.Fields().Len() {
		f := m.Fields().Get(i)
		if s[optionName(f)] {
			continue
		}
		s[optionName(f)] = true
		if f.Message() != nil && f.Name() != "sample" { // a server's report, which has no options
			s.addOptions(f.Message())
		}
		for j := 1; f.Enum() != nil && j < f.Enum().Values().Len(); j++ {
			s[fmt.Sprintf("%s=%s", optionName(f), f.Enum().Values().Get(j).Name())] = true
		}
	}
}

// addUsed adds the options that a request sets.
func (s items) addUsed(m protoreflect.Message) {
	var field protoreflect.FieldDescriptor
	_ = protorange.Range(m, func(path protopath.Values) error { // it returns only this function's errors
		last := path.Index(-1)
		if f := last.Step.FieldDescriptor(); f != nil {
			field = f
			s[optionName(f)] = true
		}
		if n, ok := last.Value.Interface().(protoreflect.EnumNumber); ok {
			s[fmt.Sprintf("%s=%s", optionName(field), field.Enum().Values().ByNumber(n).Name())] = true
		}
		return nil
	})
}

// addCommands adds the commands of the hawser binary as file:name.
func (s items) addCommands(t *testing.T) {
	files, err := filepath.Glob("../../cmd/hawser/*.go")
	if err != nil {
		t.Fatal(err)
	}
	use := regexp.MustCompile(`\b(?:Use: +|group\()"([a-z-]+)`)
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range use.FindAllSubmatch(source, -1) {
			s[fmt.Sprintf("%s:%s", filepath.Base(file), match[1])] = true
		}
	}
}

// addTasks adds what cmd/node/tasks.go starts: each function that gets the group g, and each
// function that g gets. A function literal is named after its first call that involves the core c.
func (s items) addTasks(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "../../cmd/node/tasks.go", nil, 0)
	if err != nil {
		t.Fatal(err)
	}
	ofCore := regexp.MustCompile(`^c\.|\(c\)`)
	noise := regexp.MustCompile(`^c\.|\(.*?\)|\{.*?\}|\.Start$`)
	for n := range ast.Preorder(file) {
		call, ok := n.(*ast.CallExpr)
		if !ok {
			continue
		}
		task := call.Fun
		switch name := types.ExprString(task); {
		case name == "g.Every":
			task = call.Args[1]
		case strings.HasPrefix(name, "g.Go"):
			task = call.Args[0]
		case !slices.ContainsFunc(call.Args, func(e ast.Expr) bool { return types.ExprString(e) == "g" }):
			continue
		}
		if literal, ok := task.(*ast.FuncLit); ok {
			for n := range ast.Preorder(literal) {
				if inner, ok := n.(*ast.CallExpr); ok && ofCore.MatchString(types.ExprString(inner)) {
					task = inner.Fun
					break
				}
			}
		}
		s["task:"+noise.ReplaceAllString(types.ExprString(task), "")] = true
	}
}
