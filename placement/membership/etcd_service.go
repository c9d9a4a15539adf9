package membership

import (
	"context"
	"errors"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"go.etcd.io/etcd/api/v3/mvccpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"

	"github.com/hawser-kv/hawser/internal/background"
)

const (
	// registry is the root of etcd's keys: TOKEN/_config/size, and TOKEN/members/ID.
	registry = "/_etcd/registry"
	// maxSize bounds the members that are read.
	maxSize = 1000
)

// DiscoveryService is etcd's v3 discovery. The first members to register under a token form the cluster.
type DiscoveryService struct {
	Client clientv3.ConfigSpec
	Token  string
	// MemberID and Entry, NAME=URL[,...], are this node's.
	MemberID uint64
	Entry    string
	// Pause separates two reads while members are missing or the service is down.
	Pause  time.Duration
	Logger *zap.Logger
}

// finalError is a failure that a retry would repeat.
type finalError struct{ error }

var errIncomplete = errors.New("not all members have registered")

// Members registers this node, and waits until the expected number of members have.
func (s DiscoveryService) Members(ctx context.Context) (string, error) {
	cfg, err := clientv3.NewClientConfig(&s.Client, zap.NewNop())
	if err != nil {
		return "", fmt.Errorf("TLS for --discovery-endpoints: %w", err)
	}
	// Only the client's log says why a connection fails.
	cfg.Context, cfg.Logger = ctx, s.Logger.Named("discovery-client")
	var client *clientv3.Client
	for logged := ""; ; {
		if client == nil {
			if client, err = clientv3.New(*cfg); err == nil {
				defer client.Close()
			}
		}
		var members string
		if client != nil {
			members, err = s.step(ctx, client)
		}
		switch {
		case err == nil:
			s.Logger.Info("discovered the initial members", zap.String("members", members))
			return members, nil
		case ctx.Err() != nil:
			return "", ctx.Err()
		case isFinal(err):
			return "", fmt.Errorf("--discovery-endpoints: %w", err)
		case err.Error() == logged:
		case errors.Is(err, errIncomplete):
			s.Logger.Info("waiting for peers at the discovery service", zap.Error(err))
		default:
			s.Logger.Warn("discovery failed; retrying", zap.Strings("endpoints", s.Client.Endpoints), zap.Error(err))
		}
		logged = err.Error()
		if !background.Sleep(ctx, s.Pause) {
			return "", ctx.Err()
		}
	}
}

func isFinal(err error) bool {
	return errors.As(err, new(finalError)) ||
		slices.ContainsFunc([]error{rpctypes.ErrAuthFailed, rpctypes.ErrPermissionDenied, rpctypes.ErrUserEmpty}, func(e error) bool { return errors.Is(err, e) })
}

// step reads the members, and registers this node if it is missing and there is a place for it.
func (s DiscoveryService) step(ctx context.Context, kv clientv3.KV) (string, error) {
	ctx, cancel := background.WithTimeout(ctx, s.Client.RequestTimeout)
	defer cancel()
	size, err := s.size(ctx, kv)
	if err != nil {
		return "", err
	}
	prefix := path.Join(registry, s.Token, "members") + "/"
	own := prefix + strconv.FormatUint(s.MemberID, 16)
	for {
		resp, err := kv.Get(ctx, prefix, clientv3.WithPrefix(), clientv3.WithSort(clientv3.SortByCreateRevision, clientv3.SortAscend), clientv3.WithLimit(2*maxSize))
		if err != nil {
			return "", err
		}
		// etcd skips malformed entries, too.
		members := slices.DeleteFunc(resp.Kvs, func(kv *mvccpb.KeyValue) bool { return !slices.Contains(kv.Value, '=') })
		members = members[:min(len(members), size)]
		entries := make([]string, len(members))
		at := -1
		for i, m := range members {
			if entries[i] = strings.TrimSpace(string(m.Value)); string(m.Key) == own {
				at = i
			}
		}
		switch {
		case at < 0 && (len(members) == size || resp.More):
			return "", finalError{fmt.Errorf("cluster is full: %d other members have registered; add this node with --join, or use a new token", size)}
		case at < 0 || entries[at] != s.Entry:
			if _, err := kv.Put(ctx, own, s.Entry); err != nil {
				return "", err
			}
		case len(members) < size:
			return "", fmt.Errorf("%w: %d of %d", errIncomplete, len(members), size)
		default:
			return strings.Join(entries, ","), nil
		}
	}
}

func (s DiscoveryService) size(ctx context.Context, kv clientv3.KV) (int, error) {
	resp, err := kv.Get(ctx, path.Join(registry, s.Token, "_config/size"))
	if err != nil {
		return 0, err
	}
	if len(resp.Kvs) == 0 {
		return 0, finalError{fmt.Errorf("size key not found; check --discovery-token, or run `etcdctl put %s/TOKEN/_config/size N` there", registry)}
	}
	size, err := strconv.Atoi(string(resp.Kvs[0].Value))
	if err != nil || size < 1 || size > maxSize {
		return 0, finalError{fmt.Errorf("size key is bad: %.40q is not a number from 1 to %d", resp.Kvs[0].Value, maxSize)}
	}
	return size, nil
}
