package main

import (
	"bytes"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/dynamicpb"
)

var rewriteJSON = flag.Bool("rewrite-json", false, "write testdata/json.txt anew")

// jsonCommands are those whose JSON comes from an answer of the admin services.
var jsonCommands = []string{
	"cluster status", "cluster get", "cluster events", "node list", "node undrain name", "node drain name --no-wait", "top", "usage",
	"range list", "range describe 1", "range split k", "range check", "range move 1 name name --no-wait", "range merge 1 --no-wait",
	"range recover 1 --dry-run --from replica",
	"rebalance --dry-run", "job list", "job cancel x", "quota list", "limit list", "tenant list", "tenant status a", "user connections u",
	"follow status", "follow check", "upgrade status", "upgrade finish",
	"rule list", "rule set name --dry-run", "rule remove name --no-wait", "node label name a=b c-",
}

// fillFunc returns the value of a field that is no message, or an invalid value to leave it out.
type fillFunc func(protoreflect.FieldDescriptor) protoreflect.Value

// valueOf gives a field a value that tells it from its neighbours: its name, or its number.
func valueOf(f protoreflect.FieldDescriptor, text string, n int) protoreflect.Value {
	switch f.Kind() {
	case protoreflect.BoolKind:
		return protoreflect.ValueOf(true)
	case protoreflect.EnumKind:
		return protoreflect.ValueOfEnum(protoreflect.EnumNumber(n % f.Enum().Values().Len()))
	case protoreflect.StringKind:
		return protoreflect.ValueOf(text)
	case protoreflect.BytesKind:
		return protoreflect.ValueOf([]byte(text))
	case protoreflect.Uint32Kind:
		return protoreflect.ValueOf(uint32(n))
	case protoreflect.Uint64Kind:
		return protoreflect.ValueOf(uint64(n))
	case protoreflect.FloatKind:
		return protoreflect.ValueOf(float32(n) + 0.1)
	case protoreflect.DoubleKind:
		return protoreflect.ValueOf(float64(n) + 0.1)
	}
	return protoreflect.ValueOf(int64(n))
}

// fill sets the fields of a message. copies says how many messages a field gets.
func fill(m protoreflect.Message, value fillFunc, copies func(protoreflect.FieldDescriptor) int, depth int) {
	for i := range m.Descriptor().Fields().Len() {
		switch f := m.Descriptor().Fields().Get(i); {
		case f.IsMap() || f.Name() == "from" || depth > 3:
		case f.Message() != nil:
			for range copies(f) {
				if f.IsList() {
					fill(m.Mutable(f).List().AppendMutable().Message(), value, copies, depth+1)
				} else {
					fill(m.Mutable(f).Message(), value, copies, depth+1)
				}
			}
		default:
			if v := value(f); v.IsValid() && f.IsList() {
				m.Mutable(f).List().Append(v)
			} else if v.IsValid() {
				m.Set(f, v)
			}
		}
	}
}

// listenFilled answers every call of every service with a message that answer has filled.
func listenFilled(t *testing.T, answer func(protoreflect.Message)) string {
	return listen(t, func(*grpc.Server) {}, grpc.UnknownServiceHandler(func(_ any, stream grpc.ServerStream) error {
		name, _ := grpc.MethodFromServerStream(stream)
		found, err := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(strings.ReplaceAll(name[1:], "/", ".")))
		if err != nil {
			return err
		}
		method := found.(protoreflect.MethodDescriptor)
		if method.IsStreamingServer() { // The first answer of a check has no result.
			if err := stream.SendMsg(dynamicpb.NewMessage(method.Output())); err != nil {
				return err
			}
		}
		m := dynamicpb.NewMessage(method.Output())
		answer(m)
		return stream.SendMsg(m)
	}))
}

// The JSON of the commands is a stable interface. It names the fields of the answers in strings, which only this test checks.
func TestJSONKeepsItsFields(t *testing.T) {
	all := func(f protoreflect.FieldDescriptor) protoreflect.Value {
		return valueOf(f, string(f.Name()), int(f.Number()))
	}
	none := func(protoreflect.FieldDescriptor) protoreflect.Value { return protoreflect.Value{} }
	var got bytes.Buffer
	for _, answers := range []struct {
		name   string
		value  fillFunc
		copies int
	}{{"full", all, 1}, {"zero", none, 1}, {"empty", none, 0}} {
		addr := listenFilled(t, func(m protoreflect.Message) {
			fill(m, answers.value, func(protoreflect.FieldDescriptor) int { return answers.copies }, 0)
		})
		for _, command := range jsonCommands {
			if _, stdout, _ := execute(t, "", strings.Fields(command+" -o json --endpoints "+addr)...); stdout != "" {
				fmt.Fprintf(&got, "%s, %s: ", command, answers.name)
				if err := json.Compact(&got, []byte(stdout)); err != nil {
					t.Fatal(command, err)
				}
				got.WriteByte('\n')
			}
		}
	}
	const path = "testdata/json.txt"
	if *rewriteJSON {
		if err := os.WriteFile(path, got.Bytes(), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	for line := range bytes.Lines(want) {
		if printed, _ := got.ReadBytes('\n'); !bytes.Equal(printed, line) {
			t.Errorf("got\n%swant\n%s", printed, line)
		}
	}
	if got.Len() > 0 {
		t.Errorf("%s lacks\n%s", path, &got)
	}
}
