package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"path"

	"google.golang.org/grpc"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// jsonPaths has the gateway's path of each method, below /v3/.
var jsonPaths = map[string]string{
	"Range": "kv/range", "Put": "kv/put", "DeleteRange": "kv/deleterange", "Txn": "kv/txn", "Compact": "kv/compaction", "Watch": "watch",
	"LeaseGrant": "lease/grant", "LeaseRevoke": "lease/revoke", "LeaseKeepAlive": "lease/keepalive",
	"LeaseTimeToLive": "lease/timetolive", "LeaseLeases": "lease/leases",
	"Lock": "lock/lock", "Unlock": "lock/unlock", "Campaign": "election/campaign", "Proclaim": "election/proclaim",
	"Leader": "election/leader", "Observe": "election/observe", "Resign": "election/resign",
	"MemberList": "cluster/member/list", "MemberAdd": "cluster/member/add", "MemberRemove": "cluster/member/remove", "MemberUpdate": "cluster/member/update",
	"Alarm": "maintenance/alarm", "Status": "maintenance/status", "Defragment": "maintenance/defragment", "Hash": "maintenance/hash",
	"HashKV": "maintenance/hashkv", "Snapshot": "maintenance/snapshot", "MoveLeader": "maintenance/transfer-leadership",
	"AuthStatus": "auth/status", "UserAdd": "auth/user/add", "UserGet": "auth/user/get", "UserList": "auth/user/list", "UserDelete": "auth/user/delete",
	"UserGrantRole": "auth/user/grant", "UserRevokeRole": "auth/user/revoke",
	"RoleAdd": "auth/role/add", "RoleGet": "auth/role/get", "RoleList": "auth/role/list", "RoleDelete": "auth/role/delete",
	"RoleGrantPermission": "auth/role/grant", "RoleRevokePermission": "auth/role/revoke",
}

// web is a server's HTTP port. As a gRPC connection, it makes each call through the JSON gateway.
type web struct {
	url    string
	client *http.Client
}

// do returns the body of a successful response.
func (w web) do(ctx context.Context, verb, path string, body []byte) (io.ReadCloser, error) {
	request, err := http.NewRequestWithContext(ctx, verb, w.url+path, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	response, err := w.client.Do(request)
	if err != nil {
		return nil, err
	}
	if response.StatusCode != http.StatusOK {
		defer response.Body.Close()
		text, _ := io.ReadAll(response.Body) // The status is the error.
		return nil, fmt.Errorf("%s: %s: %s", path, response.Status, text)
	}
	return response.Body, nil
}

func (w web) post(ctx context.Context, method string, request any) (io.ReadCloser, error) {
	text, err := protojson.Marshal(request.(proto.Message))
	if err != nil {
		return nil, err
	}
	return w.do(ctx, http.MethodPost, "/v3/"+jsonPaths[path.Base(method)], text)
}

// drain reads a body to its end, so that its connection is used again.
func drain(body io.ReadCloser, err error) error {
	if err != nil {
		return err
	}
	defer body.Close()
	return errorOf(io.Copy(io.Discard, body))
}

func (w web) Invoke(ctx context.Context, method string, request, response any, _ ...grpc.CallOption) error {
	body, err := w.post(ctx, method, request)
	if err != nil {
		return err
	}
	defer body.Close()
	text, err := io.ReadAll(body)
	if err != nil {
		return err
	}
	return protojson.Unmarshal(text, response.(proto.Message))
}

func (w web) NewStream(ctx context.Context, _ *grpc.StreamDesc, method string, _ ...grpc.CallOption) (grpc.ClientStream, error) {
	return &webStream{post: func(request any) (io.ReadCloser, error) { return w.post(ctx, method, request) }}, nil
}

// webStream posts each message by itself, as the gateway's clients do, and receives the responses to the latest.
type webStream struct {
	grpc.ClientStream // The methods that the benchmark does not call are missing.
	post              func(request any) (io.ReadCloser, error)
	body              io.ReadCloser
	responses         *json.Decoder
}

func (s *webStream) CloseSend() error { return nil }

func (s *webStream) SendMsg(request any) (err error) {
	if s.body != nil {
		if err := drain(s.body, nil); err != nil {
			return err
		}
	}
	s.body, err = s.post(request)
	s.responses = json.NewDecoder(s.body)
	return err
}

func (s *webStream) RecvMsg(response any) error {
	var message struct{ Result, Error json.RawMessage }
	if err := s.responses.Decode(&message); err != nil {
		return err
	}
	if message.Error != nil {
		return fmt.Errorf("the stream failed: %s", message.Error)
	}
	return protojson.Unmarshal(message.Result, response.(proto.Message))
}
