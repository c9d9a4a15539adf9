package main

import (
	"context"
	"errors"
	"fmt"
	"time"
)

// controllers are the programs that elect a leader, each with a Lease object of its name.
var controllers = []string{"kube-controller-manager", "kube-scheduler"}

// leadership is the spec of a Lease object.
type leadership struct {
	HolderIdentity         string
	AcquireTime, RenewTime time.Time
}

// leaders has the leadership of each controller.
type leaders map[string]leadership

func awaitLeaders(ctx context.Context, api *apiClient) (leaders, error) {
	all := leaders{}
	for _, name := range controllers {
		var lease struct{ Spec leadership }
		err := await(ctx, "the leader of "+name, func() error {
			return api.get(ctx, "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/"+name, &lease)
		})
		if err != nil {
			return nil, err
		}
		all[name] = lease.Spec
	}
	return all, nil
}

// verify waits until each leader has renewed its Lease once more, and fails if one was elected again since before.
func (before leaders) verify(ctx context.Context, api *apiClient) error {
	began := time.Now()
	var now leaders
	err := await(ctx, "the leaders' renewals", func() (err error) {
		now, err = awaitLeaders(ctx, api)
		for name, l := range now {
			if l.RenewTime.Before(began) {
				return fmt.Errorf("%s last renewed at %v", name, l.RenewTime)
			}
		}
		return err
	})
	for name, l := range now {
		if was := before[name]; l.HolderIdentity != was.HolderIdentity || !l.AcquireTime.Equal(was.AcquireTime) {
			err = errors.Join(err, fmt.Errorf("%s has lost its leader election: %+v became %+v", name, was, l))
		}
	}
	return err
}
