package rollout_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"hash/crc32"
	"net/http"
	"strings"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	musterhttp "github.com/musterhq/muster/http"
	"github.com/musterhq/muster/internal/testutil/memnet"
	"github.com/musterhq/muster/node/memlog"
	"github.com/musterhq/muster/registry"
)

const service = "payments"

// tester is what testing.T and rapid.T have in common.
type tester interface {
	Helper()
	Fatalf(format string, args ...any)
	Cleanup(func())
	Context() context.Context
}

// cluster has three real nodes in virtual time. The client talks to one that never leads.
type cluster struct {
	t       tester
	log     *memlog.Log
	leader  *memlog.Member
	standby *memlog.Member
	handler http.Handler
	client  *apiclient.Client
}

func newCluster(t tester) *cluster {
	c := &cluster{t: t, log: memlog.New("C1")}
	c.leader = c.log.Join("n1", "")
	c.standby = c.log.Join("n2", "")
	node, err := musterhttp.New(musterhttp.Config{Node: c.log.Join("n3", "").Node})
	c.must(err)
	c.handler = node.Handler()

	network := new(memnet.Network)
	server := network.NewServer(c.handler)
	c.client, err = apiclient.NewWith(apiclient.Options{
		Addresses: []string{server.URL}, Transport: &http.Transport{DialContext: network.DialContext},
	})
	c.must(err)
	t.Cleanup(func() {
		c.client.Close()
		server.Close()
		c.log.Close()
	})
	return c
}

func (c *cluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatalf("unexpected error: %v", err)
	}
}

func send[T any](c *cluster, call apiclient.Call[T]) error {
	_, err := apiclient.Do(c.t.Context(), c.client, call)
	return err
}

func (c *cluster) elect() {
	c.leader, c.standby = c.standby, c.leader
	c.log.SetLeader(c.leader)
}

func versionOf(id string) string {
	version, _, _ := strings.Cut(id, ".")
	return version
}

func instanceOf(id string) registry.Instance {
	metadata := map[string]string{"version": versionOf(id)}
	port := 1 + int(crc32.ChecksumIEEE([]byte(id))%65535) // Of two entries for one port, only the newer one counts.
	return registry.Instance{Service: service, ID: id, Address: "127.0.0.1", Port: port, Metadata: metadata}
}

// register registers instances. An ID is a version, or a version with a suffix after a period.
func (c *cluster) register(ids ...string) {
	for _, id := range ids {
		c.must(send(c, apiclient.Register(instanceOf(id))))
	}
}

func (c *cluster) deregister(id string) { c.must(send(c, apiclient.Deregister(service, id, 0))) }

func (c *cluster) crash(id string) {
	c.must(send(c, apiclient.DeregisterOwn(service, id, "", &registry.Exit{Status: 3}, 0)))
}

func (c *cluster) setHealth(id string, status registry.Status) {
	var report api.HealthReport
	report.Status = status
	c.must(send(c, apiclient.ReportHealth(service, id, report)))
}

func (c *cluster) policy() registry.Policy {
	if p := c.leader.Machine.Catalog().State().Policy(service); p != nil {
		return *p.Clone()
	}
	return registry.Policy{Service: service}
}

func (c *cluster) setPolicy(next registry.Policy) error {
	return send(c, apiclient.ReplacePolicy(c.policy(), next, 0))
}

// enable disables automatic rollouts if the duration is 0.
func (c *cluster) enable(duration time.Duration) error {
	next := c.policy()
	next.AutoRollout = new(registry.Duration(duration))
	return c.setPolicy(next.Normalize())
}

func (c *cluster) change(action api.RolloutAction, version string) error {
	return send(c, apiclient.ChangeRollout(service, version, action, 0))
}

// rollout returns the zero value if the version has no record.
func (c *cluster) rollout(version string) api.Rollout {
	response, err := apiclient.Do(c.t.Context(), c.client, apiclient.GetRollout(service, version))
	if !errors.Is(err, registry.ErrRolloutNotFound) && !errors.Is(err, registry.ErrPolicyNotFound) {
		c.must(err)
	}
	return response.Body
}

func (c *cluster) backup() []byte {
	backup, err := c.leader.Machine.Backup()
	c.must(err)
	var saved bytes.Buffer
	_, err = backup.WriteTo(&saved)
	c.must(err)
	return saved.Bytes()
}

func (c *cluster) restore(backup []byte) api.RestoreResponse {
	response, err := apiclient.RestoreSnapshot(
		c.t.Context(), c.client, "", time.Minute, bytes.NewReader(backup), int64(len(backup)))
	c.must(err)
	return response.Body
}

// report reports tries under the present policy, unless they name another.
func (c *cluster) report(tries ...api.TryReport) {
	report := api.CallReport{From: "shop", To: service, Period: registry.Duration(5 * time.Second), Count: 1}
	for _, t := range tries {
		t.Policy = cmp.Or(t.Policy, c.policy().ModifyIndex)
		report.Tries = append(report.Tries, t)
	}
	c.must(send(c, apiclient.ReportCalls(report)))
}
