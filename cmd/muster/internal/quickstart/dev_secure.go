package quickstart

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/durable"
	"github.com/musterhq/muster/internal/escape"
)

// devTLSDir is the CA directory of 'muster dev --secure'. It has what 'muster tls init' writes.
type devTLSDir string

func (d devTLSDir) file(name string) string { return filepath.Join(string(d), name) }
func (d devTLSDir) operator() string        { return d.file("operator") }
func (d devTLSDir) tokenFile() string       { return d.file("dev.token") }

// issue creates the CA unless an earlier run has, and issues new certificates.
func (d devTLSDir) issue(nodes int) error {
	if err := auth.Init(string(d), ""); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	ca, err := auth.OpenCA(string(d), "")
	if err != nil {
		return err
	}
	_, err = ca.Issue(auth.Subject{Role: auth.RoleOperator, Name: "operator"})
	for i := 0; i < nodes && err == nil; i++ {
		_, err = ca.Issue(auth.Subject{Role: auth.RoleNode, Name: nodeName(i)})
	}
	return err
}

// createToken writes a token for all services to the token file, unless the token of an earlier run
// still works.
func (d devTLSDir) createToken(ctx context.Context, node string) error {
	earlier := cli.ConnectionFlags{Addr: []string{node}, Timeout: devReadyTimeout}
	earlier.Credentials = apiclient.Credentials{CAFile: d.file(auth.CAFile), TokenFile: d.tokenFile()}
	defer earlier.Close()
	if _, err := cli.Fetch(ctx, &earlier, apiclient.GetMe()); err == nil {
		return nil
	}

	client, err := apiclient.NewWith(apiclient.Options{
		Addresses:   []string{node},
		Credentials: apiclient.Credentials{TLSDir: d.operator()},
	})
	if err != nil {
		return err
	}
	defer client.Close()

	permissions := auth.Permissions{
		Write:    auth.Patterns{auth.AllServices},
		Identity: auth.Patterns{auth.AllServices},
		Checks:   true,
		Metrics:  true,
	}
	call := apiclient.CreateToken(api.CreateTokenRequest{Name: "dev", Permissions: permissions})
	created, err := apiclient.Retry(ctx, client, call)
	if err != nil {
		return fmt.Errorf("create token: %w", err)
	}
	return durable.WriteFile(d.tokenFile(), []byte(created.Body.Secret+"\n"), 0o600)
}

// firstSteps returns commands to try on the secure cluster.
func (d devTLSDir) firstSteps(first, last string) string {
	return fmt.Sprintf(`
The cluster has TLS enabled. The token below has write access to all services. You can also use it to sign in to the
dashboard. To get started, run:

  export MUSTER_ADDR=%[1]s MUSTER_CA_FILE=%[3]s MUSTER_TOKEN_FILE=%[4]s
  muster register hello --address 127.0.0.1 --port 8081
  muster discover hello

Requests without a token are rejected:

  curl --cacert %[3]s %[2]s/v1/services/hello

Use the operator certificate to create tokens with fewer permissions:

  muster token create reader --read hello --tls-dir %[5]s

The token in MUSTER_TOKEN_FILE can also request certificates for mutual TLS between services; see
docs/guides/mutual-tls.md for an example. To allow the shop service to call hello, run:

  muster allow hello shop --tls-dir %[5]s
  muster access hello
`, first, last, escape.Word(d.file(auth.CAFile)), escape.Word(d.tokenFile()), escape.Word(d.operator()))
}
