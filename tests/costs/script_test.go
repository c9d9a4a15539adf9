package costs

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"

	"github.com/hawser-kv/hawser/proto/electionpb"
	"github.com/hawser-kv/hawser/proto/lockpb"
)

// class says which costs may grow with the store. In no class may the hold of a lock.
type class string

const (
	flat class = "flat" // none
	scan class = "scan" // steps and blocks, linearly
	bulk class = "bulk" // memory too
)

func parseClass(t *testing.T, word string) class {
	t.Helper()
	if !slices.Contains([]class{flat, scan, bulk}, class(word)) {
		t.Fatalf("%q is no cost class", word)
	}
	return class(word)
}

// operation is one line of testdata/measured.txt on one route.
type operation struct {
	line       int
	live, dead class
	route      string
	// background says that the measurement goes on until the node is quiet.
	background bool
	// name is a method or a scenario.
	name, request string
}

func (o operation) String() string {
	return fmt.Sprintf("line %d via %s: %s %s", o.line, o.route, o.name, o.request)
}

// eachLine visits the words of each line that is no comment.
func eachLine(t *testing.T, file string, visit func(line int, words []string)) {
	text, err := os.ReadFile("testdata/" + file)
	if err != nil {
		t.Fatal(err)
	}
	for i, line := range strings.Split(string(text), "\n") {
		line, _, _ = strings.Cut(line, "#")
		if words := strings.Fields(line); len(words) > 0 {
			visit(i+1, words)
		}
	}
}

func readScript(t *testing.T) (script []operation) {
	var routes []string
	eachLine(t, "measured.txt", func(line int, words []string) {
		if words[0] == "via" {
			routes = words[1:]
			return
		}
		o := operation{line: line, live: parseClass(t, words[0]), dead: parseClass(t, words[1]), request: strings.Join(words[3:], " ")}
		o.name, o.background = strings.CutPrefix(words[2], "&")
		for _, o.route = range routes {
			script = append(script, o)
		}
	})
	return script
}

// methods are those that clients and operators can call, as Service/Method.
var methods = func() map[string]protoreflect.MethodDescriptor {
	all := map[string]protoreflect.MethodDescriptor{}
	add := func(f protoreflect.FileDescriptor) bool {
		for i := range f.Services().Len() {
			s := f.Services().Get(i)
			for j := range s.Methods().Len() {
				m := s.Methods().Get(j)
				all[fmt.Sprintf("%s/%s", s.Name(), m.Name())] = m
			}
		}
		return true
	}
	protoregistry.GlobalFiles.RangeFilesByPackage("etcdserverpb", add)
	protoregistry.GlobalFiles.RangeFilesByPackage("hawser.adminpb", add)
	add(new(lockpb.LockRequest).ProtoReflect().Descriptor().ParentFile())
	add(new(electionpb.LeaderKey).ProtoReflect().Descriptor().ParentFile())
	return all
}()

func newMessage(d protoreflect.MessageDescriptor) proto.Message {
	kind, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
	if err != nil { // locks and elections are not registered
		return dynamicpb.NewMessage(d)
	}
	return kind.New().Interface()
}

// message returns the request of an operation. number has the values of its variables.
func (o operation) message(t *testing.T, number func(variable string) any) proto.Message {
	text := strings.ReplaceAll(o.request, "$all", `key:"t/k/" range_end:"t/k0"`)
	text = os.Expand(text, func(variable string) string { return fmt.Sprint(number(variable)) })
	if strings.HasPrefix(o.route, "tenant") {
		text = strings.ReplaceAll(text, `"t/`, `"`)
	}
	m := newMessage(methods[o.name].Input())
	if err := prototext.Unmarshal([]byte(text), m); err != nil {
		t.Fatalf("%v: %v", o, err)
	}
	return m
}
