package main

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

func etcdSystem(binary string) *system {
	return &system{
		name: "etcd", binary: binary,
		arguments: func(dir, host string, hosts []string) []string {
			var members []string
			for _, h := range hosts {
				members = append(members, h+"=http://"+h+peerPort)
			}
			client, peer := "http://"+host+clientPort, "http://"+host+peerPort
			return []string{
				"--name", host, "--data-dir", dir, "--initial-cluster", strings.Join(members, ","),
				"--listen-client-urls", client, "--advertise-client-urls", client,
				"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
			}
		},
		connect:    func(host string) (connection, error) { return connectEtcd([]string{host}) },
		connectSDK: func(hosts []string) (writer, error) { return connectEtcd(hosts) },
		tryTimeout: 50 * time.Millisecond,
	}
}

// sharedEtcdSystem is etcd with the load that suits it best: gRPC sends concurrent requests on one connection together.
func sharedEtcdSystem(binary string) *system {
	const reason = "it only shows what one connection changes for writes"
	s := etcdSystem(binary)
	s.name, s.sharesConnection, s.lacks = "shared etcd", true, map[feature]string{
		state: reason, leases: reason, sdk: reason,
	}
	return s
}

// etcdConnection stores an instance as JSON under the key SERVICE/ID.
type etcdConnection struct{ client *clientv3.Client }

func connectEtcd(hosts []string) (etcdConnection, error) {
	config := clientv3.Config{Logger: zap.NewNop()}
	for _, host := range hosts {
		config.Endpoints = append(config.Endpoints, host+clientPort)
	}
	c, err := clientv3.New(config)
	return etcdConnection{c}, err
}

func (c etcdConnection) close() { _ = c.client.Close() }

func (c etcdConnection) isLeader(ctx context.Context) (bool, error) {
	status, err := c.client.Status(ctx, c.client.Endpoints()[0])
	if err != nil {
		return false, err
	}
	if status.Leader == 0 {
		return false, errors.New("the node knows no leader")
	}
	return status.Leader == status.Header.MemberId, nil
}

func (c etcdConnection) register(ctx context.Context, i instance) error {
	lease := clientv3.NoLease
	if i.lease {
		granted, err := c.client.Grant(ctx, int64(leaseTTL.Seconds()))
		if err != nil {
			return err
		}
		lease = granted.ID
	}
	_, err := c.client.Put(ctx, i.service()+"/"+i.id(), i.document(), clientv3.WithLease(lease))
	return err
}

// discover filters in the client, because etcd can't filter by value.
func (c etcdConnection) discover(ctx context.Context, service string, q query) (int, error) {
	options := []clientv3.OpOption{clientv3.WithPrefix()}
	if q != linearizable {
		options = append(options, clientv3.WithSerializable())
	}
	response, err := c.client.Get(ctx, service+"/", options...)
	if err != nil {
		return 0, err
	}
	n := 0
	for _, kv := range response.Kvs {
		if q != filtered || bytes.Contains(kv.Value, []byte(`"canary"`)) {
			n++
		}
	}
	return n, nil
}

func (c etcdConnection) watch(ctx context.Context, service string) (func() ([]byte, error), error) {
	responses := c.client.Watch(ctx, service+"/", clientv3.WithPrefix(), clientv3.WithCreatedNotify())
	next := func() (values []byte, err error) {
		response, open := <-responses
		if !open {
			return nil, cmp.Or(ctx.Err(), errors.New("the watch has ended"))
		}
		for _, event := range response.Events {
			values = append(values, event.Kv.Value...)
		}
		return values, response.Err()
	}
	_, err := next() // the notice that the watch was created
	return next, err
}
