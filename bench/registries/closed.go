package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"

	"github.com/musterhq/muster/auth"
)

// closedSystem is Muster with --tls-dir. Its clients use HTTPS, and a token that may write the services. Only one of its clusters
// can exist at a time.
func closedSystem(program string) *system {
	var (
		pki    string
		config *tls.Config
		token  struct{ Secret string }
	)
	s := musterSystem("closed", program)
	s.lacks = map[feature]string{sdk: "it only shows what TLS and tokens cost"}
	s.beforeStart = func(c *cluster) error {
		pki = filepath.Join(c.dir, "pki")
		holders := []auth.Holder{{Role: auth.RoleOperator, Name: "operator"}}
		for _, host := range c.hosts {
			holders = append(holders, auth.Holder{Role: auth.RoleNode, Name: host, Hosts: []string{host}})
		}
		if err := auth.Init(pki, "", holders...); err != nil {
			return err
		}
		authorities, err := auth.OpenAuthorities(filepath.Join(pki, auth.AuthorityFile))
		config = &tls.Config{RootCAs: authorities.Get()}
		return err
	}
	open := s.arguments
	s.arguments = func(dir, host string, hosts []string) []string {
		return append(open(dir, host, hosts), "--tls-dir", filepath.Join(pki, host))
	}
	s.afterStart = func(ctx context.Context, c *cluster) error {
		return await(ctx, func(ctx context.Context) error {
			output, err := exec.CommandContext(ctx, program, "token", "create", "bench", "--write", "service-*", "-o", "json",
				"--addr", c.hosts[0]+clientPort, "--tls-dir", filepath.Join(pki, "operator")).Output()
			if err != nil {
				return fmt.Errorf("muster token create: %w", err)
			}
			return json.Unmarshal(output, &token)
		})
	}
	s.connect = func(host string) (connection, error) {
		c := newHTTPConnection(host)
		c.url, c.transport.TLSClientConfig = "https://"+host+clientPort, config
		c.header.Set("Authorization", "Bearer "+token.Secret)
		return musterConnection{c}, nil
	}
	return s
}
