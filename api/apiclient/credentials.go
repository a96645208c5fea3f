package apiclient

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"net/url"
	"path/filepath"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
)

// The environment variables from which the SDK and the command line take [Credentials].
const (
	EnvToken     = "MUSTER_TOKEN"
	EnvTokenFile = "MUSTER_TOKEN_FILE"
	EnvCAFile    = "MUSTER_CA_FILE"
	EnvTLSDir    = "MUSTER_TLS_DIR"
)

// Credentials say who a client is, and which nodes it trusts. The zero value is for an insecure
// cluster. A client reads the files again when they change.
type Credentials struct {
	Token     auth.Secret
	TokenFile string // takes precedence over Token
	CAFile    string // the CAs; the default is the ca.crt in TLSDir, or else those of the system
	TLSDir    string // the TLS directory of an operator

	// TokenSetting and CASetting are what errors tell the user to set. The defaults name the field
	// of the SDK and the environment variable.
	TokenSetting, CASetting string
}

func (c Credentials) hasToken() bool    { return c.Token != "" || c.TokenFile != "" }
func (c Credentials) isAnonymous() bool { return !c.hasToken() && c.TLSDir == "" }

// caFile returns the file with the CAs, or "" if there is none.
func (c Credentials) caFile() string {
	if c.CAFile == "" && c.TLSDir != "" {
		return filepath.Join(c.TLSDir, auth.CAFile)
	}
	return c.CAFile
}

// credentials are the contents of [Credentials]. The methods are safe for concurrent use.
type credentials struct {
	source Credentials
	log    *slog.Logger

	// Each is nil if it is not configured.
	tokenFile *auth.Files[auth.Secret]
	caPool    *auth.Files[x509.CertPool]
	keyPair   *auth.Files[tls.Certificate]

	// clusterName is the name in the certificate of the last node that has responded at a
	// configured address.
	clusterName atomic.Pointer[string]

	reloading, warning rate.Sometimes
}

// refusalWarningInterval is how often a client logs that its credentials are refused.
const refusalWarningInterval = time.Minute

func loadCredentials(source Credentials, log *slog.Logger) (_ *credentials, err error) {
	c := &credentials{
		source: source, log: log,
		reloading: rate.Sometimes{Interval: auth.ReloadInterval},
		warning:   rate.Sometimes{Interval: refusalWarningInterval},
	}
	if source.TokenFile != "" {
		c.tokenFile, err = auth.OpenTokenFile(source.TokenFile)
	} else if source.Token != "" {
		c.source.Token, err = auth.ParseSecret(string(source.Token))
	}
	if auth.Secret(source.TokenFile).WellFormed() && err != nil {
		err = errors.New("the token file path looks like a token secret; " +
			"save the secret to a file and specify that file's path instead")
	}
	if err != nil {
		return nil, fmt.Errorf("read token: %w", err)
	}
	if path := source.caFile(); path != "" {
		if c.caPool, err = auth.OpenCAPool(path); err != nil {
			return nil, fmt.Errorf("read CA certificate: %w", err)
		}
	}
	if source.TLSDir != "" && !source.hasToken() { // A node ignores the certificate of a client with a token.
		if c.keyPair, err = auth.OpenKeyPair(source.TLSDir); err != nil {
			return nil, fmt.Errorf("read operator certificate: %w", err)
		}
	}
	return c, nil
}

// credentialsVersion is the content of the files at one time.
// Two versions are equal unless a file has changed.
type credentialsVersion struct {
	token auth.Secret // "" if there is none
	tlsFiles
}

type tlsFiles struct {
	caPool  *x509.CertPool
	keyPair *tls.Certificate
}

// current returns the credentials for a request.
// It reads the files again if they have not been read for a second.
func (c *credentials) current() credentialsVersion {
	c.reloading.Do(c.reload)
	v := credentialsVersion{c.source.Token, tlsFiles{c.caPool.Get(), c.keyPair.Get()}}
	if token := c.tokenFile.Get(); token != nil {
		v.token = *token
	}
	return v
}

func (c *credentials) reload() {
	c.tokenFile.Reload(c.log)
	c.caPool.Reload(c.log)
	c.keyPair.Reload(c.log)
}

// changedAfterRefusal reports whether the files have other credentials than those that a node has
// refused. So an old token can be revoked as soon as the file has the new one. Otherwise it logs
// the refusal.
func (c *credentials) changedAfterRefusal(refused credentialsVersion, refusal error) bool {
	if c.reload(); c.current() != refused {
		return true
	}
	if !c.source.isAnonymous() {
		c.warning.Do(func() { c.log.Warn("node rejected the client's credentials", "error", refusal) })
	}
	return false
}

// adviseIfMissing names the setting in an error that a missing token or CA has caused.
func (c *credentials) adviseIfMissing(err error) {
	problem, ok := errors.AsType[*api.Problem](err)
	if ok && problem.Code == api.CodeUnauthorized && c.source.isAnonymous() {
		problem.Detail += "; set " + cmp.Or(c.source.TokenSetting, "Config.TokenFile or "+EnvToken)
	}
	if mismatch, ok := errors.AsType[*TLSError](err); ok && mismatch.needsCA {
		mismatch.Advice += " with " + cmp.Or(c.source.CASetting, "Config.CAFile or "+EnvCAFile)
	}
}

// scheme returns the scheme of addresses that have none.
func (c *credentials) scheme() string {
	if c.caPool != nil {
		return "https"
	}
	return "http"
}

// checkAddress returns an error if the token would leave this machine without encryption.
func (c *credentials) checkAddress(node *url.URL) error {
	ip, _ := netip.ParseAddr(node.Hostname())
	// Other spellings of localhost would go to the proxy in the environment.
	if !c.source.hasToken() || node.Scheme == "https" || ip.IsLoopback() || node.Hostname() == "localhost" {
		return nil
	}
	return fmt.Errorf("refusing to send the token to %s in plaintext; "+
		"use https://, or omit the token if the cluster is insecure", node)
}

// CertificateExpiry returns when the client's own certificate expires, or the zero time if it has
// none.
func (c *Client) CertificateExpiry() time.Time {
	if pair := c.credentials.keyPair.Get(); pair != nil {
		return pair.Leaf.NotAfter
	}
	return time.Time{}
}
