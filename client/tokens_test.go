package client

import (
	"errors"
	"fmt"
	"log/slog"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/fsm"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
	"github.com/musterhq/muster/registry"
)

// secureCluster is a cluster whose one reachable node needs tokens, and a client with a token file.
type secureCluster struct {
	*testCluster
	client *Client
	file   string
	token  string // the ID of the one in the file
	log    testutil.LogBuffer
}

func newSecureCluster(t *testing.T, services ...string) *secureCluster {
	c := &secureCluster{testCluster: newCluster(t, "A"), file: filepath.Join(t.TempDir(), "token")}
	c.access = &node.Access{}
	n := startNode(t, c.testCluster)
	c.writeToken(services...)
	c.client = newClient(t, func(config *Config) {
		config.TokenFile, config.Logger = c.file, slog.New(slog.NewTextHandler(&c.log, nil))
	}, n)
	return c
}

// writeToken writes a new token for services to the file, and then revokes the one that was there.
func (c *secureCluster) writeToken(services ...string) {
	secret := auth.NewSecret()
	token := &auth.Token{Name: "shop", Hash: secret.Hash(), Permissions: auth.Permissions{Write: services}}
	c.propose(fsm.CreateToken(token))
	testutil.WriteFile(c.t, c.file, string(secret)+"\n")
	c.revoke()
	c.token = token.ID()
}

func (c *secureCluster) revoke() { c.propose(fsm.RevokeToken(c.token)) }

func (c *secureCluster) propose(op fsm.Command) {
	if _, err := c.leader.Propose(c.t.Context(), op); err != nil {
		c.t.Fatal(err)
	}
}

func (c *secureCluster) register(service string) *Registration {
	c.t.Helper()
	instance := registry.Instance{Service: service, ID: "own", Address: "127.0.0.1", Port: 80}
	r, err := c.client.Register(limited(c.t), instance, WithTTL(3*time.Second))
	if err != nil {
		c.t.Fatal(err)
	}
	return r
}

func (c *secureCluster) wantDiscovered(service string, want int) {
	c.t.Helper()
	if instances, err := c.client.Discover(limited(c.t), service); len(instances) != want {
		c.t.Errorf("%s has %d instances, %v, want %d", service, len(instances), err, want)
	}
}

func TestTokenIsRotatedWithoutAFailedCall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecureCluster(t, "payments")
		r := c.register("payments")
		for n := range 5 {
			c.writeToken("payments")
			if _, err := c.client.DiscoverWith(limited(t), "payments"); err != nil {
				t.Error(err)
			}
			c.put("payments", fmt.Sprint(n), registry.Healthy)
			time.Sleep(2 * time.Second)
			c.wantDiscovered("payments", n+2)
		}
		if err := r.Close(limited(t)); err != nil {
			t.Error(err)
		}
	})
}

func TestClientOutlastsARevokedToken(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecureCluster(t, "payments")
		r := c.register("payments")
		c.wantDiscovered("payments", 1)
		time.Sleep(time.Second)
		c.revoke()
		c.put("payments", "later", registry.Healthy)
		c.put("payments", "later2", registry.Healthy)
		time.Sleep(30 * time.Second)
		c.wantDiscovered("payments", 1)
		if status := r.Status(); status.State != Retrying || !errors.Is(status.Err, ErrUnauthorized) {
			t.Errorf("the registration has %+v, want Retrying with ErrUnauthorized", status)
		}
		start := time.Now()
		_, err := c.client.Register(limited(t), registry.Instance{Service: "payments", Address: "127.0.0.1", Port: 81})
		if _, readErr := c.client.Discover(limited(t), "orders"); !errors.Is(err, ErrUnauthorized) ||
			!errors.Is(readErr, ErrUnauthorized) ||
			time.Since(start) > time.Second {
			t.Errorf("new calls return %v and %v after %s, want ErrUnauthorized immediately", err, readErr,
				time.Since(start))
		}

		c.writeToken("payments", "orders")
		time.Sleep(10 * time.Second)
		c.wantDiscovered("payments", 3)
		_ = c.client.Close()
		if log := c.log.String(); strings.Count(log, "rejected the client's credentials") != 1 ||
			strings.Contains(log, "muster_") {
			t.Errorf("want one warning and no secret in the log:\n%s", log)
		}
	})
}

func TestForbiddenServiceDoesNotAffectOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newSecureCluster(t, "payments", "orders")
		c.register("orders")
		c.register("payments")
		c.wantDiscovered("orders", 1)
		c.wantDiscovered("payments", 1)
		c.writeToken("payments")
		c.put("payments", "later", registry.Healthy)
		time.Sleep(10 * time.Second)
		c.wantDiscovered("payments", 2)
		for _, service := range []string{"orders", "ledger"} {
			if _, err := c.client.Discover(limited(t), service); !errors.Is(err, ErrForbidden) {
				t.Errorf("%s: %v, want ErrForbidden", service, err)
			}
		}

		c.put("billing", "b", registry.Healthy)
		refused := false
		for snapshot, err := range watchUntilBreak(t, c.client, "billing") {
			if err == nil {
				if !refused || len(snapshot.Instances) != 1 {
					t.Errorf("got %+v, want ErrForbidden and then one instance", snapshot)
				}
				break
			}
			if errors.Is(err, ErrForbidden) {
				refused = true
				c.writeToken("*")
			}
		}
	})
}

func TestCredentialsFromTheEnvironment(t *testing.T) {
	t.Setenv(apiclient.EnvToken, "secret")
	remote := Config{Addrs: []string{"10.0.0.1:7300"}}
	if _, err := New(remote); err == nil || !strings.Contains(err.Error(), "in plaintext") {
		t.Errorf("a token for plain HTTP: %v, want a refusal", err)
	}
	t.Setenv(apiclient.EnvCAFile, filepath.Join(testutil.NewPKI(t), auth.CAFile))
	c, err := New(remote)
	if err != nil {
		t.Fatalf("with a CA, the address should be for HTTPS: %v", err)
	}
	_ = c.Close()
	t.Setenv(apiclient.EnvTokenFile, "missing")
	if _, err := New(remote); err == nil || !strings.Contains(err.Error(), "open missing") {
		t.Errorf("got %v, want the error of the token file", err)
	}
}
