package main

import (
	"fmt"
	"go/format"
	"strings"
)

// mirrors are the generated files whose protobuf names are those of etcd's server module.
var mirrors = []string{"proto/lockpb/lock.pb.go", "proto/electionpb/election.pb.go"}

// unregisterMirrors moves the mirrors from the global protobuf registries to those of package
// proto/wire. protoc-gen-go has no option for that.
func unregisterMirrors(generated map[string]string) error {
	for _, name := range mirrors {
		code, ok := generated[name]
		if !ok {
			continue
		}
		for after, line := range map[string]string{
			"import (\n":               `wire "github.com/hawser-kv/hawser/proto/wire"`,
			"protoimpl.TypeBuilder{\n": "TypeRegistry: wire.MirrorTypes,",
			"protoimpl.DescBuilder{\n": "FileRegistry: wire.MirrorFiles,",
		} {
			if strings.Count(code, after) != 1 {
				return fmt.Errorf("%s: expected %q once", name, after)
			}
			code = strings.Replace(code, after, after+line+"\n", 1)
		}
		formatted, err := format.Source([]byte(code))
		if err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		generated[name] = string(formatted)
	}
	return nil
}
