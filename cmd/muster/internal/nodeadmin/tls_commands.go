package nodeadmin

import (
	"crypto/x509"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/cmd/muster/internal/cli"
	"github.com/musterhq/muster/internal/escape"
)

// TLS returns the command 'muster tls'.
func TLS(p *cli.Program) *cobra.Command {
	cmd := cli.CommandGroup("tls", "Create TLS certificates and keys for a cluster", tlsInit(p), tlsIssue(p))
	for _, sub := range cmd.Commands() {
		cli.LimitCommonFlags(sub)
	}
	return cmd
}

// tlsFlags are the flags of the commands that issue certificates.
type tlsFlags struct {
	dir, cluster     string
	nodes, operators []string
	expires          time.Duration
}

func (f *tlsFlags) addTo(cmd *cobra.Command, defaultCluster string) {
	flags := cmd.Flags()
	flags.SortFlags = false
	flags.StringVar(&f.dir, "dir", "pki", "path to the directory that holds the CA and the issued certificates")
	flags.StringArrayVar(&f.nodes, "node", nil,
		"node to issue a certificate for, as `NAME=HOST,...`; "+
			"each HOST is a hostname or IP address that clients connect to; can be repeated")
	flags.StringVar(&f.cluster, "cluster", "", "cluster name to put in the certificates (default "+defaultCluster+")")
	flags.Var((*cli.Lifetime)(&f.expires), "expires",
		"certificate lifetime (default 90d for operator certificates; node certificates expire with the CA)")
}

// subjects validates the flags, and returns who gets a certificate.
func (f *tlsFlags) subjects() (subjects []auth.Subject, _ error) {
	if f.cluster != "" {
		if err := auth.ValidateCluster(f.cluster); err != nil {
			return nil, cli.Usagef("--cluster: %w", err)
		}
	}
	for _, node := range f.nodes {
		name, hosts, hasHosts := strings.Cut(node, "=")
		s := auth.Subject{Role: auth.RoleNode, Name: name, Validity: f.expires}
		if hasHosts {
			s.Hosts = strings.Split(hosts, ",")
		}
		subjects = append(subjects, s)
	}
	for _, name := range f.operators {
		subjects = append(subjects, auth.Subject{Role: auth.RoleOperator, Name: name, Validity: f.expires})
	}
	for n, s := range subjects {
		if err := s.Validate(); err != nil {
			return nil, cli.Usagef("--%s: %w", s.Role, err)
		}
		if slices.ContainsFunc(subjects[:n], func(other auth.Subject) bool { return other.Name == s.Name }) {
			return nil, cli.Usagef("duplicate name %q: node and operator names must be unique "+
				"because they are used as directory names", s.Name)
		}
	}
	return subjects, nil
}

func tlsInit(p *cli.Program) *cobra.Command {
	f := tlsFlags{operators: []string{"operator"}}
	cmd := &cobra.Command{
		Use:   "init --node NAME=HOST,... [--node ...]",
		Short: "Create a CA and TLS directories for the nodes and the operator",
		Long: `Create a certificate authority (CA) and a TLS directory for each node and for the operator. Existing
files are never overwritten. If --node gives only a name and no addresses, that node's certificate is valid only for
the loopback interface.

Copy each node's TLS directory to its machine and start the node with --tls-dir. Clients need only ca.crt. Keep ca.key
off the nodes, because it can be used to issue operator certificates.

The CA and the node certificates are valid for ten years. The operator certificate is valid for 90 days, so use tokens
for programs that run unattended.

If you specify an IP address for every node, the command also writes two configuration files to each node's directory:
muster.yaml configures the node, and client.env configures Muster's other systemd units on that machine.

If you installed the deb or rpm package, copy the contents of each node's directory to /etc/muster on its machine and
start muster.service there. Then run 'muster cluster init' once.`,
		Example: `  muster tls init --dir pki --node n1=10.0.0.1 --node n2=10.0.0.2 --node n3=10.0.0.3,muster.internal`,
		Args:    cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			if len(f.nodes) == 0 {
				return cli.Usagef("--node is required; specify each node and its address, such as --node n1=10.0.0.1")
			}
			subjects, err := f.subjects()
			if err != nil {
				return err
			}
			err = auth.Init(f.dir, f.cluster, subjects...)
			if errors.Is(err, fs.ErrExist) {
				return fmt.Errorf("%w; nothing was changed; "+
					"use 'muster tls issue' to add certificates, or choose a different --dir", err)
			}
			if err != nil {
				return err
			}
			if err := writeSettings(f.dir, machinesOf(subjects)); err != nil {
				return err
			}
			return describeDirectories(p, f.dir, subjects)
		},
	}
	f.addTo(cmd, auth.DefaultCluster)
	return cmd
}

// describeDirectories says what 'muster tls init' has written, and what to do with it.
func describeDirectories(p *cli.Program, dir string, subjects []auth.Subject) error {
	rows := [][]string{
		{filepath.Join(dir, auth.CAFile), "pass as --ca-file to all clients", ""},
		{filepath.Join(dir, auth.CAKeyFile), "CA key, needed only by 'muster tls issue'; keep it off the nodes", ""},
	}
	for _, s := range subjects {
		use := "operator credentials with all permissions; pass as --tls-dir to the CLI"
		if s.Role == auth.RoleNode {
			use = "pass as --tls-dir to node " + s.Name
		}
		pair, err := auth.OpenKeyPair(filepath.Join(dir, s.Name))
		if err != nil {
			return err
		}
		rows = append(rows, []string{filepath.Join(dir, s.Name) + "/", use, namesIn(pair.Get().Leaf)})
	}
	_, err := fmt.Fprint(p.Stdout, cli.Table([]string{"WRITTEN", "USE", "NAMES"}, rows))
	return err
}

// namesIn lists the hosts in a certificate, and its identity.
func namesIn(c *x509.Certificate) string {
	names := slices.Clone(c.DNSNames)
	for _, ip := range c.IPAddresses {
		names = append(names, ip.String())
	}
	return strings.Join(append(names, c.URIs[0].String()), ", ")
}

func tlsIssue(p *cli.Program) *cobra.Command {
	var f tlsFlags
	var services bool
	cmd := &cobra.Command{
		Use:   "issue (--node NAME[=HOST,...] | --operator NAME | --services)",
		Short: "Issue or renew a certificate",
		Long: `Issue a new certificate and private key for a node or an operator. The files are written to DIR/NAME,
where DIR is the value of --dir. For a new node, pass --node NAME=HOST. To renew a node's certificate for the same
hosts, pass just --node NAME.

The command also copies the current ca.crt from DIR to DIR/NAME. For a node, it copies gossip.keys, services.crt and
services.key as well. Nothing is written if the node would be unable to start with the new files.

A running node picks up the new files within a second. The old certificate remains valid until it expires.

With --services, the command copies services.crt and services.key from DIR into every node's directory. Use this flag
when you rotate the CA that signs service certificates. The flag itself does not issue a certificate.`,
		Example: `  muster tls issue --dir pki --node n4=10.0.0.4
  muster tls issue --dir pki --node n1 --node n2 --node n3
  muster tls issue --dir pki --operator anna --expires 24h`,
		Args: cli.ExactArgs(),
		RunE: func(*cobra.Command, []string) error {
			subjects, err := f.subjects()
			if err != nil {
				return err
			}
			if len(subjects) == 0 && !services {
				return cli.Usagef("one of --node, --operator or --services is required")
			}
			ca, err := auth.OpenCA(f.dir, f.cluster)
			if err != nil {
				return fmt.Errorf("%w; --dir must be a directory created by 'muster tls init'", err)
			}
			if services {
				dirs, err := ca.CopyServicesCA()
				if err != nil {
					return err
				}
				all := strings.Join(append([]string{f.dir}, dirs...), ", ")
				fmt.Fprintf(p.Stdout, "services.crt and services.key are in %s; copy both files to each node\n", all)
			}
			for _, s := range subjects {
				certificate, err := ca.Issue(s)
				if errors.Is(err, auth.ErrHostsRequired) {
					return fmt.Errorf("%w; use --node %s", err, escape.Word(s.Name+"=HOST"))
				}
				if err != nil {
					return err
				}
				file := filepath.Join(f.dir, s.Name, auth.CertificateFile)
				fmt.Fprintf(p.Stdout, "issued %s for %s, valid until %s\n",
					file, namesIn(certificate), cli.LocalTime(certificate.NotAfter))
			}
			return nil
		},
	}
	f.addTo(cmd, "the name stored in the CA certificate")
	cmd.Flags().StringArrayVar(&f.operators, "operator", nil,
		"`NAME` of an operator to issue a certificate for; can be repeated")
	cmd.Flags().BoolVar(&services, "services", false,
		"copy the CA that signs service certificates into each node's directory")
	return cmd
}
