package audit

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"
	"unicode"

	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	"go.uber.org/zap"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/hawser-kv/hawser/proto/adminpb"
	"github.com/hawser-kv/hawser/proto/wire"
)

// lineOf returns what a log records of one call, or "".
func lineOf(t *testing.T, reads bool, caller Caller, method string, req, resp any, result error) string {
	t.Helper()
	d := &disk{space: 1 << 30}
	l, err := Open(Config{Open: d.open, Reads: reads}, Server{Node: 1, Cluster: 0xc1, Incarnation: func() uint64 { return 0x1a }}, func(context.Context) Caller { return caller }, zap.NewNop())
	if err != nil {
		t.Fatal(err)
	}
	_, _ = l.Unary(t.Context(), method, req, func(context.Context, any) (any, error) { return resp, result })
	l.Close()
	<-l.journal.done
	parse(t, d.content.Bytes())
	lines := slices.Collect(strings.Lines(d.content.String()))
	return strings.Join(lines[1:len(lines)-1], "")
}

func put(key string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestPut{RequestPut: &pb.PutRequest{Key: []byte(key)}}}
}

func get(key string) *pb.RequestOp {
	return &pb.RequestOp{Request: &pb.RequestOp_RequestRange{RequestRange: &pb.RangeRequest{Key: []byte(key)}}}
}

func TestWhichCallsAreRecorded(t *testing.T) {
	for _, tc := range []struct {
		method               string
		req                  any
		err                  error
		byDefault, withReads bool
	}{
		{"/hawser.adminpb.Admin/AddedLater", &adminpb.ListJobsRequest{}, nil, true, true},
		{pb.KV_Txn_FullMethodName, &pb.TxnRequest{Failure: []*pb.RequestOp{put("k")}}, nil, true, true},
		{pb.KV_Txn_FullMethodName, &pb.TxnRequest{Success: []*pb.RequestOp{get("k"), {}}}, rpctypes.ErrGRPCKeyNotFound, true, true},
		{pb.KV_Txn_FullMethodName, &pb.TxnRequest{Success: []*pb.RequestOp{get("k")}}, nil, false, true},
		{pb.KV_Range_FullMethodName, &pb.RangeRequest{}, rpctypes.ErrGRPCCompacted, false, true},
		{pb.KV_Range_FullMethodName, &pb.RangeRequest{}, rpctypes.ErrGRPCPermissionDenied, true, true},
		{pb.KV_Range_FullMethodName, &pb.RangeRequest{}, rpctypes.ErrGRPCUserEmpty, true, true},
		{pb.KV_Range_FullMethodName, &pb.RangeRequest{}, rpctypes.ErrGRPCInvalidAuthToken, true, true},
		{pb.Maintenance_Alarm_FullMethodName, &pb.AlarmRequest{}, nil, false, true},
		{pb.Maintenance_Alarm_FullMethodName, &pb.AlarmRequest{Action: pb.AlarmRequest_DEACTIVATE}, nil, true, true},
		{adminpb.Follow_GetFollowStatus_FullMethodName, &adminpb.GetFollowStatusRequest{}, nil, false, true},
		{adminpb.Follow_Promote_FullMethodName, &adminpb.PromoteRequest{}, nil, true, true},
		{"/grpc.health.v1.Health/Check", nil, nil, false, false},
	} {
		for reads, want := range map[bool]bool{false: tc.byDefault, true: tc.withReads} {
			if line := lineOf(t, reads, Caller{}, tc.method, tc.req, nil, tc.err); (line != "") != want {
				t.Errorf("%s %v, error %v, reads %v: recorded %q", tc.method, tc.req, tc.err, reads, line)
			}
		}
	}
}

func TestATransactionListsTheBranchThatRan(t *testing.T) {
	nested := &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: &pb.TxnRequest{Success: []*pb.RequestOp{put("c")}, Failure: []*pb.RequestOp{put("d")}}}}
	req := &pb.TxnRequest{Compare: []*pb.Compare{{Key: []byte("if")}}, Success: []*pb.RequestOp{put("a")}, Failure: []*pb.RequestOp{get("b"), nested}}
	resp := &pb.TxnResponse{Header: &pb.ResponseHeader{Revision: 9}, Responses: []*pb.ResponseOp{
		{}, {Response: &pb.ResponseOp_ResponseTxn{ResponseTxn: &pb.TxnResponse{Succeeded: true}}},
	}}
	for want, err := range map[string]error{
		`[{"op":"put","key":"c"},{"op":"compare","key":"if"},{"op":"get","key":"b"}],"succeeded":false,"revision":9,"result":"ok","changed":true,"cluster":"c1","incarnation":"1a"}`: nil,
		`[{"op":"put","key":"a"},{"op":"put","key":"c"},{"op":"put","key":"d"},{"op":"compare","key":"if"},{"op":"get","key":"b"}],"result":"error",`:                                rpctypes.ErrGRPCTimeout,
	} {
		if line := lineOf(t, false, Caller{}, pb.KV_Txn_FullMethodName, req, resp, err); !strings.Contains(line, want) {
			t.Errorf("%s lacks %s", line, want)
		}
	}
}

// fill sets every field of a message: secrets and values to "SECRET", and other text to text.
func fill(m protoreflect.Message, text string, repeat, depth int) {
	fields := m.Descriptor().Fields()
	for i := range fields.Len() {
		f := fields.Get(i)
		content := text
		if name := strings.ToLower(string(f.Name())); strings.Contains(name, "password") || name == "value" || name == "token" || name == "blob" {
			content = "SECRET"
		}
		value := func(empty protoreflect.Value) protoreflect.Value {
			switch {
			case f.Kind() == protoreflect.StringKind:
				return protoreflect.ValueOfString(content)
			case f.Kind() == protoreflect.BytesKind:
				return protoreflect.ValueOfBytes([]byte(content))
			case f.Message() != nil && depth > 0:
				fill(empty.Message(), text, 1, depth-1)
			}
			return empty
		}
		switch {
		case f.IsMap():
		case f.IsList():
			for list := m.Mutable(f).List(); list.Len() < repeat; {
				list.Append(value(list.NewElement()))
			}
		default:
			m.Set(f, value(m.NewField(f)))
		}
	}
}

// Each method gets huge lists, and text that takes the most space when it is escaped.
func TestNoCallRecordsASecretOrALongLine(t *testing.T) {
	text := strings.Repeat("\xff\x1b\n", 400)
	methods := 0
	check := func(file protoreflect.FileDescriptor) bool {
		for s := range file.Services().Len() {
			service := file.Services().Get(s)
			for i := range service.Methods().Len() {
				method := service.Methods().Get(i)
				filled := func(d protoreflect.MessageDescriptor, repeat int) proto.Message {
					kind, err := protoregistry.GlobalTypes.FindMessageByName(d.FullName())
					if err != nil {
						kind, err = wire.MirrorTypes.FindMessageByName(d.FullName())
					}
					if err != nil {
						t.Fatal(err)
					}
					m := kind.New()
					fill(m, text, repeat, 2)
					return m.Interface()
				}
				name := fmt.Sprintf("/%s/%s", service.FullName(), method.Name())
				req, resp := filled(method.Input(), 500), filled(method.Output(), 1)
				for _, err := range []error{nil, fmt.Errorf("%s", text)} {
					line := lineOf(t, true, Caller{User: text, Prefix: text[:256], Certificate: text, Remote: text}, name, req, resp, err)
					if strings.Contains(line, "SECRET") || len(line) >= 64<<10 || strings.ContainsFunc(strings.TrimSuffix(line, "\n"), unicode.IsControl) {
						t.Errorf("%s: a line of %d bytes: %.300q", name, len(line), line)
					}
				}
				methods++
			}
		}
		return true
	}
	protoregistry.GlobalFiles.RangeFiles(check)
	wire.MirrorFiles.RangeFiles(check)
	if methods < 70 {
		t.Errorf("only %d methods were found", methods)
	}
	line := lineOf(t, false, Caller{}, pb.Cluster_MemberAdd_FullMethodName, &pb.MemberAddRequest{PeerURLs: []string{"http://u:SECRET@node:2380"}}, nil, nil)
	if strings.Contains(line, "SECRET") || !strings.Contains(line, "@node:2380") {
		t.Errorf("a URL with a password: %s", line)
	}
}

func TestBackupSettingsAreShownUnlessTheyMayBeSecrets(t *testing.T) {
	for _, tc := range []struct{ url, recipients, want string }{
		{"s3://bucket/prod", "age1abc", `{"backup_recipients":"age1abc","backup_url":"s3://bucket/prod"}`},
		{"", "", `{"backup_recipients":"","backup_url":""}`},
		{"s3://id:SECRET@bucket", "AGE-SECRET-KEY-1ABC", `{"backup_recipients":"redacted","backup_url":"redacted"}`},
		{"s3://bucket/a?key=SECRET", "age1abc,SECRET", `{"backup_recipients":"redacted","backup_url":"redacted"}`},
	} {
		req := &adminpb.SetSettingsRequest{Settings: &adminpb.ClusterSettings{BackupUrl: &tc.url, BackupRecipients: &tc.recipients}}
		if line := lineOf(t, false, Caller{}, adminpb.Admin_SetSettings_FullMethodName, req, nil, nil); !strings.Contains(line, tc.want) {
			t.Errorf("%s lacks %s", line, tc.want)
		}
	}
}

func TestASourceIsShownWithoutItsCredentials(t *testing.T) {
	secret := []byte("SECRET")
	req := &adminpb.StartFollowingRequest{Forward: true, Source: &adminpb.FollowSource{
		Endpoints: []string{"https://etcd-1.example:2379", "[::1]:2379", "http://root:SECRET@etcd:2379", "etcd:2379?p=SECRET", "root:SECRET"},
		CaPem:     secret, CertPem: secret, KeyPem: secret, Login: "SECRET", Password: "SECRET",
	}}
	want := `{"forward":true,"source":{"endpoints":["https://etcd-1.example:2379","[::1]:2379","redacted","redacted","redacted"]}}`
	if line := lineOf(t, false, Caller{}, adminpb.Follow_StartFollowing_FullMethodName, req, nil, nil); !strings.Contains(line, want) {
		t.Errorf("%s lacks %s", line, want)
	}
}

func TestAHugeTransactionCountsWhatItOmits(t *testing.T) {
	req := &pb.TxnRequest{}
	for i := range 20_000 {
		req.Success = append(req.Success, get(strconv.Itoa(i)))
	}
	req.Success = append(req.Success, put("last"))
	line := lineOf(t, false, Caller{}, pb.KV_Txn_FullMethodName, req, nil, nil)
	r := parse(t, []byte(line))[0]
	if len(line) >= 64<<10 || len(r.Keys)+r.KeysOmitted != len(req.Success) || r.Keys[0].Key != "last" {
		t.Errorf("%d bytes, %d keys and %d omitted, the first %v", len(line), len(r.Keys), r.KeysOmitted, r.Keys[0])
	}
}

func TestAscendingPutsAreOneBatch(t *testing.T) {
	puts := func(from, to int) (ops []*pb.RequestOp) {
		for i := from; i < to; i++ {
			ops = append(ops, put(fmt.Sprintf("k%04d", i)))
		}
		return ops
	}
	entries := func(req *pb.TxnRequest) []access {
		return parse(t, []byte(lineOf(t, false, Caller{}, pb.KV_Txn_FullMethodName, req, nil, nil)))[0].Keys
	}
	groups := &pb.TxnRequest{}
	for group := range slices.Chunk(puts(0, 4096), 64) {
		nested := &pb.TxnRequest{Success: group}
		for _, op := range group {
			nested.Compare = append(nested.Compare, &pb.Compare{Key: op.GetRequestPut().Key})
		}
		groups.Success = append(groups.Success, &pb.RequestOp{Request: &pb.RequestOp_RequestTxn{RequestTxn: nested}})
	}
	if got, want := entries(groups), []access{{Op: "put", Key: "k0000", LastKey: "k4095", Count: 4096}, {Op: "compare", Key: "k0000", LastKey: "k4095", Count: 4096}}; !slices.Equal(got, want) {
		t.Errorf("got %v", got)
	}
	// A key out of order and a lease each end a run.
	mixed := slices.Concat(puts(100, 117), puts(0, 17))
	mixed[len(mixed)-1].GetRequestPut().Lease = 10
	want := []access{{Op: "put", Key: "k0100", LastKey: "k0116", Count: 17}}
	for _, op := range mixed[17:] {
		want = append(want, access{Op: "put", Key: string(op.GetRequestPut().Key), Lease: id(op.GetRequestPut().Lease)})
	}
	if got := entries(&pb.TxnRequest{Success: mixed}); !slices.Equal(got, want) {
		t.Errorf("got %v", got)
	}
}

func TestKeyTextIsPrintableAndUnambiguous(t *testing.T) {
	pieces := []string{`\`, `"`, `\x00`, "\x00", "\n", "\x7f", "\u009b", "\u202e", "\ufffd", "\xff", "\xc3", "é", "/", "a"}
	random := rand.New(rand.NewPCG(1, 2))
	for range 1000 {
		key := ""
		for range random.IntN(8) {
			key += pieces[random.IntN(len(pieces))]
		}
		text := KeyText([]byte(key))
		back, err := strconv.Unquote(`"` + text + `"`)
		if err != nil || back != key || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
			t.Fatalf("%q is written as %q", key, text)
		}
	}
	long := bytes.Repeat([]byte("k"), 5000)
	a, b := KeyText(append(long, 'a')), KeyText(append(long, 'b'))
	if a == b || len(a) > maxKeyBytes+64 || !strings.Contains(a, `\...(5001 bytes`) {
		t.Errorf("long keys are written as %s and %s", a, b)
	}
}

func TestKeysAreRecoveredFromTheirText(t *testing.T) {
	for _, part := range []string{"plain", `\`, `"`, `\...(`, "\xff\x00", "€"} {
		for _, key := range []string{part, strings.Repeat(part, maxKeyBytes+1)} {
			want := key[:min(len(key), maxKeyBytes)]
			if got, cut := ParseText(KeyText([]byte(key))); got != want || cut != (want != key) {
				t.Errorf("%.20q of %d bytes: %.20q of %d bytes, cut: %t", key, len(key), got, len(got), cut)
			}
		}
	}
}
