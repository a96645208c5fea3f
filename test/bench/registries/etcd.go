package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.uber.org/zap"
)

// etcdSystem uses TLS if config is not nil. The nodes then create their own certificates.
func etcdSystem(name, binary string, config *tls.Config) *system {
	scheme, flags := "http://", []string(nil)
	if config != nil {
		scheme, flags = "https://", []string{"--auto-tls", "--peer-auto-tls"}
	}
	return &system{
		name: name, binary: binary,
		arguments: func(dir, host string, hosts []string) []string {
			var members []string
			for _, h := range hosts {
				members = append(members, h+"="+scheme+h+peerPort)
			}
			client, peer := scheme+host+clientPort, scheme+host+peerPort
			return append([]string{
				"--name", host, "--data-dir", dir, "--initial-cluster", strings.Join(members, ","),
				"--listen-client-urls", client, "--advertise-client-urls", client,
				"--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer,
			}, flags...)
		},
		connect:    func(host string) (connection, error) { return connectEtcd([]string{host}, config) },
		connectSDK: func(hosts []string) (writer, error) { return connectEtcd(hosts, config) },
		startResting: func(ctx context.Context, hosts []string, i instance) (restingClient, error) {
			c, err := connectEtcd(hosts, config)
			if err != nil {
				return nil, err
			}
			return startRestingEtcd(ctx, c, i)
		},
		tryTimeout: 50 * time.Millisecond,
	}
}

// sharedEtcdSystem is etcd with the load that suits it best: gRPC sends concurrent requests on one connection together.
func sharedEtcdSystem(binary string) *system {
	const reason = "it only shows what one connection changes for writes"
	s := etcdSystem("shared etcd", binary, nil)
	s.sharesConnection = true
	s.lacks = map[feature]string{state: reason, leases: reason, sdk: reason, batches: reason}
	return s
}

// etcdConnection stores an instance as JSON under the key SERVICE/ID.
type etcdConnection struct{ client *clientv3.Client }

func connectEtcd(hosts []string, config *tls.Config) (etcdConnection, error) {
	c, err := clientv3.New(clientv3.Config{Endpoints: clientAddresses(hosts), TLS: config, Logger: zap.NewNop()})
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

func etcdKey(i instance) string { return i.service() + "/" + i.id() }

func (c etcdConnection) register(ctx context.Context, i instance) (err error) {
	if i.lease {
		_, err = c.registerWithLease(ctx, i, leaseTTL)
	} else {
		_, err = c.client.Put(ctx, etcdKey(i), i.document())
	}
	return err
}

func (c etcdConnection) registerWithLease(
	ctx context.Context, i instance, ttl time.Duration,
) (clientv3.LeaseID, error) {
	granted, err := c.client.Grant(ctx, int64(ttl.Seconds()))
	if err != nil {
		return clientv3.NoLease, err
	}
	_, err = c.client.Put(ctx, etcdKey(i), i.document(), clientv3.WithLease(granted.ID))
	return granted.ID, err
}

func (c etcdConnection) registerService(ctx context.Context, first int) error {
	puts := make([]clientv3.Op, serviceSize)
	for n := range puts {
		i := instance{number: first + n}
		puts[n] = clientv3.OpPut(etcdKey(i), i.document())
	}
	_, err := c.client.Txn(ctx).Then(puts...).Commit()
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
