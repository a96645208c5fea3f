package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/client"
)

// secureSystem is Muster with --tls-dir. Its clients use HTTPS, and a token that may write the services. Only one of
// its clusters can exist at a time.
func secureSystem(binary string) *system {
	var pki string
	var config *tls.Config
	s := musterSystem("secure", binary)
	s.lacks = map[feature]string{sdk: "it only shows what TLS and tokens cost"}
	s.beforeStart = func(c *cluster) error {
		pki = filepath.Join(c.dir, "pki")
		subjects := []auth.Subject{{Role: auth.RoleOperator, Name: "operator"}}
		for _, host := range c.hosts {
			subjects = append(subjects, auth.Subject{Role: auth.RoleNode, Name: host, Hosts: []string{host}})
		}
		if err := auth.Init(pki, "", subjects...); err != nil {
			return err
		}
		s.caFile = filepath.Join(pki, auth.CAFile)
		caPool, err := auth.OpenCAPool(s.caFile)
		config = &tls.Config{RootCAs: caPool.Get()}
		return err
	}
	insecure := s.arguments
	s.arguments = func(dir, host string, hosts []string) []string {
		return append(insecure(dir, host, hosts), "--tls-dir", filepath.Join(pki, host))
	}
	s.afterStart = func(ctx context.Context, c *cluster) error {
		return await(ctx, func(ctx context.Context) error {
			output, err := exec.CommandContext(ctx, binary, "token", "create", "bench", "--write", "service-*",
				"--metrics", "-o", "json",
				"--addr", c.hosts[0]+clientPort, "--tls-dir", filepath.Join(pki, "operator")).Output()
			if err != nil {
				return fmt.Errorf("muster token create: %w", err)
			}
			return json.Unmarshal(output, &struct{ Secret *string }{&s.token})
		})
	}
	s.connect = func(host string) (connection, error) {
		c := newHTTPConnection(host)
		c.url, c.transport.TLSClientConfig = "https://"+host+clientPort, config
		c.header.Set("Authorization", "Bearer "+s.token)
		return musterConnection{c}, nil
	}
	s.startResting = func(ctx context.Context, hosts []string, i instance) (restingClient, error) {
		return startRestingMuster(ctx, client.Config{CAFile: s.caFile, Token: s.token}, hosts, i)
	}
	return s
}

// secureEtcdSystem is etcd with TLS, but without authentication.
func secureEtcdSystem(binary string) *system {
	// Nobody has signed the certificates that the nodes create.
	return etcdSystem("secure etcd", binary, &tls.Config{InsecureSkipVerify: true})
}
