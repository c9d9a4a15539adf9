package embed_test

import (
	"os"
	"os/exec"
	"testing"

	"google.golang.org/grpc/encoding"
	"google.golang.org/protobuf/proto"

	"github.com/hawser-kv/hawser/tests/support/deadline"
)

const codecEnv = "HAWSER_TEST_OWN_CODEC"

// ownCodec is a program's replacement of gRPC's protobuf codec, with gRPC's older interface.
type ownCodec struct{}

func (ownCodec) Name() string                    { return "proto" }
func (ownCodec) Marshal(v any) ([]byte, error)   { return proto.Marshal(v.(proto.Message)) }
func (ownCodec) Unmarshal(b []byte, v any) error { return proto.Unmarshal(b, v.(proto.Message)) }

func init() {
	if os.Getenv(codecEnv) != "" {
		encoding.RegisterCodec(ownCodec{})
	}
}

func TestTheProgramMayReplaceTheProtobufCodec(t *testing.T) {
	child := exec.CommandContext(deadline.Context(t), os.Args[0], "-test.run=^Example$|^TestAClusterSharesLocks")
	child.Env = append(os.Environ(), codecEnv+"=1")
	if out, err := child.CombinedOutput(); err != nil {
		t.Errorf("%v: %.1000s", err, out)
	}
}
