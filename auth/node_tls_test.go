package auth_test

import (
	"bytes"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"io/fs"
	"log/slog"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
)

var discard = slog.New(slog.DiscardHandler)

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func leafIn(dir string) *x509.Certificate { return must(auth.OpenKeyPair(dir)).Get().Leaf }

func TestInitAndIssue(t *testing.T) {
	pki := testutil.NewPKI(t)
	for _, key := range []string{
		"ca.key", "gossip.keys", "n1/tls.key", "n1/gossip.keys", "services.key", "n1/services.key", "operator/tls.key",
	} {
		if mode := must(os.Stat(filepath.Join(pki, key))).Mode(); mode != 0o600 {
			t.Errorf("%s has the mode %s, want 0600", key, mode)
		}
	}
	for dir, want := range map[string]int{"n1": 6, "operator": 3} {
		if files := must(os.ReadDir(filepath.Join(pki, dir))); len(files) != want {
			t.Errorf("%s has %v, want %d files", dir, files, want)
		}
	}
	if left := time.Until(leafIn(pki + "/operator").NotAfter); left.Round(time.Hour) != 90*24*time.Hour {
		t.Errorf("the operator's certificate lasts %s, want 90 days", left)
	}

	key := must(os.ReadFile(pki + "/ca.key"))
	if err := auth.Init(pki, ""); !errors.Is(err, fs.ErrExist) || !bytes.Equal(key, must(os.ReadFile(pki+"/ca.key"))) {
		t.Errorf("a second Init: %v, want ErrExist and the same key", err)
	}
	if _, err := must(auth.OpenCA(pki, "")).Issue(auth.Subject{Role: auth.RoleOperator, Name: "n1"}); err == nil {
		t.Error("an operator's certificate has replaced that of a node")
	}

	n4 := testutil.Issue(t, pki, "",
		auth.Subject{Role: auth.RoleNode, Name: "n4", Hosts: []string{"10.0.0.4", "muster.internal"}})
	first := leafIn(n4)
	testutil.WriteFile(t, n4+"/gossip.keys", "an old key")
	renewed := leafIn(testutil.Issue(t, pki, "", auth.Subject{Role: auth.RoleNode, Name: "n4"}))
	err := errors.Join(renewed.VerifyHostname("10.0.0.4"), renewed.VerifyHostname("muster.internal"))
	if err != nil || renewed.Equal(first) || renewed.VerifyHostname("localhost") == nil {
		t.Errorf("the renewed certificate has %v and %v, want a new one for the same hosts", renewed.DNSNames,
			renewed.IPAddresses)
	}
	if keys := must(os.ReadFile(n4 + "/gossip.keys")); !bytes.Equal(keys, must(os.ReadFile(pki+"/gossip.keys"))) {
		t.Error("a renewal has not written the present gossip keys")
	}
}

func TestNodeCertificateLastsAsLongAsTheCA(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pki := testutil.NewPKI(t)
		caExpiry := testutil.NodeDir(t, pki).Status().CAExpiresAt
		time.Sleep(1000 * time.Hour)
		later := testutil.Issue(t, pki, "", auth.Subject{Role: auth.RoleNode, Name: "n4"})
		short := testutil.Issue(t, pki, "", auth.Subject{Role: auth.RoleNode, Name: "n5", Validity: time.Hour})
		expiries := map[string]time.Time{pki + "/n1": caExpiry, later: caExpiry, short: time.Now().Add(time.Hour)}
		for dir, want := range expiries {
			if got := leafIn(dir).NotAfter; !got.Equal(want) {
				t.Errorf("the certificate in %s expires at %s, want %s", dir, got, want)
			}
		}
	})
}

func TestBrokenFilesAreRefusedAndOldOnesStay(t *testing.T) {
	other := testutil.NewPKI(t)
	replacePair := func(t *testing.T, dir, from string) {
		testutil.Concatenate(t, dir+"/tls.crt", from+"/tls.crt")
		testutil.Concatenate(t, dir+"/tls.key", from+"/tls.key")
	}
	for want, corrupt := range map[string]func(t *testing.T, pki, dir string){
		"tls.crt: file contains no PEM-encoded certificates": func(t *testing.T, _, dir string) {
			testutil.WriteFile(t, dir+"/tls.crt", "")
		},
		"ca.crt: file contains no PEM-encoded certificates or has a malformed": func(t *testing.T, _, dir string) {
			testutil.WriteFile(t, dir+"/ca.crt",
				string(must(os.ReadFile(dir+"/ca.crt")))+"-----BEGIN CERTIFICATE-----\nMIIB")
		},
		"tls.key: no such file": func(_ *testing.T, _, dir string) { _ = os.Remove(dir + "/tls.key") },
		"tls.key: tls: private": func(t *testing.T, pki, dir string) {
			testutil.Concatenate(t, dir+"/tls.key", pki+"/n2/tls.key")
		},
		"by unknown authority": func(t *testing.T, _, dir string) {
			testutil.Concatenate(t, dir+"/ca.crt", other+"/ca.crt")
		},
		"has role": func(t *testing.T, pki, dir string) { replacePair(t, dir, pki+"/operator") },
		"gossip.keys contains no keys": func(t *testing.T, _, dir string) {
			testutil.WriteFile(t, dir+"/gossip.keys", "\n")
		},
		"gossip.keys: line 2 is ": func(t *testing.T, _, dir string) {
			testutil.WriteFile(t, dir+"/gossip.keys", "\nc2hvcnQ=")
		},
		"tls.crt expired at": func(t *testing.T, pki, _ string) {
			// in the year 2000
			synctest.Test(t, func(t *testing.T) { replacePair(t, pki+"/n1", testutil.NewPKI(t)+"/n1") })
		},
	} {
		t.Run(want, func(t *testing.T) {
			pki := testutil.NewPKI(t)
			dir := filepath.Join(pki, "n1")
			d := must(auth.OpenNodeDir(dir, discard))
			config, keys := d.PeerConfig(), d.GossipKeys()
			corrupt(t, pki, dir)
			var log bytes.Buffer
			for range 2 {
				d.Reload(slog.New(slog.NewTextHandler(&log, nil)))
			}
			if strings.Count(log.String(), want) != 1 || d.PeerConfig() != config ||
				!slices.EqualFunc(keys, d.GossipKeys(), bytes.Equal) {
				t.Errorf("the node uses other files, or has not logged %q once:\n%s", want, &log)
			}
			if got := d.Status().ReloadError; !strings.Contains(got, want) {
				t.Errorf("the status has the error %q, want %q", got, want)
			}
			if _, err := auth.OpenNodeDir(dir, discard); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("at a start: %v, want %q", err, want)
			}
		})
	}
}

func TestNodeFollowsSymbolicLinksButStaysInItsCluster(t *testing.T) {
	pki, dir := testutil.NewPKI(t), t.TempDir()
	point := func(to string) {
		if err := errors.Join(os.Symlink(to, dir+"/new"), os.Rename(dir+"/new", dir+"/..data")); err != nil {
			t.Fatal(err)
		}
	}
	point(pki + "/n1")
	for _, name := range []string{"ca.crt", "tls.crt", "tls.key", "gossip.keys"} {
		if err := errors.Join(os.Symlink("..data/"+name, dir+"/"+name), os.Chmod(dir+"/"+name, 0o640)); err != nil {
			t.Fatal(err)
		}
	}
	var log bytes.Buffer
	d := must(auth.OpenNodeDir(dir, slog.New(slog.NewTextHandler(&log, nil))))
	for _, next := range []string{
		pki + "/n2", testutil.Issue(t, pki, "staging", auth.Subject{Role: auth.RoleNode, Name: "s1"}),
	} {
		point(next)
		d.Reload(discard)
		if got := d.PeerConfig().Certificates[0].Leaf.Subject.CommonName; got != "n2" || log.Len() > 0 {
			t.Errorf("after %s, the node has the certificate of %s, want n2 and no warning: %s", next, got, &log)
		}
	}
}

func TestIdentifyChecksAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pki, next := testutil.NewPKI(t), testutil.NewPKI(t)
		d, ca := must(auth.OpenNodeDir(pki+"/n1", discard)),
			must(tls.LoadX509KeyPair(pki+"/ca.crt", pki+"/ca.key")).Leaf
		identify := func(dir string) error {
			_, err := d.Identify([]*x509.Certificate{leafIn(dir), ca}, auth.RoleOperator)
			return err
		}
		if err := identify(pki + "/operator"); err != nil {
			t.Fatal(err)
		}
		if identify(pki+"/n2") == nil ||
			identify(testutil.Issue(t, pki, "staging", auth.Subject{Role: auth.RoleOperator, Name: "s"})) == nil {
			t.Error("a node, or the operator of another cluster, is an operator")
		}
		brief := leafIn(testutil.Issue(t, pki, "",
			auth.Subject{Role: auth.RoleOperator, Name: "brief", Validity: time.Minute}))
		if _, err := d.Identify([]*x509.Certificate{brief}, auth.RoleOperator); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if _, err := d.Identify([]*x509.Certificate{brief, ca}, auth.RoleOperator); err == nil {
			t.Error("an expired certificate still has its permissions")
		}
		for _, name := range []string{"/n1/ca.crt", "/n1/tls.crt", "/n1/tls.key"} {
			testutil.Concatenate(t, pki+name, next+name)
		}
		if d.Reload(discard); identify(pki+"/operator") == nil {
			t.Error("a certificate of a removed CA still has its permissions")
		}
	})
}

// Other issuers use intermediates and other keys, and add URIs of their own.
func TestCertificateOfAnotherIssuer(t *testing.T) {
	var issuer *x509.Certificate
	var issuerKey ed25519.PrivateKey
	sign := func(template x509.Certificate) (string, ed25519.PrivateKey) {
		public, key, _ := ed25519.GenerateKey(nil)
		template.NotAfter, template.BasicConstraintsValid = time.Now().Add(time.Hour), true
		if issuer == nil {
			issuer, issuerKey = &template, key
		}
		der := must(x509.CreateCertificate(rand.Reader, &template, issuer, public, issuerKey))
		if template.IsCA {
			issuer, issuerKey = must(x509.ParseCertificate(der)), key
		}
		return string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})), key
	}
	dir := testutil.NewPKI(t) + "/n1"
	ca := x509.Certificate{IsCA: true}
	ca.Subject.CommonName = "root"
	root, _ := sign(ca)
	ca.Subject.CommonName = "intermediate"
	intermediate, _ := sign(ca)
	testutil.WriteFile(t, dir+"/ca.crt", root)
	both := []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	for _, c := range []struct {
		uris  string
		usage []x509.ExtKeyUsage
		valid bool
	}{
		{"spiffe://example.org/a muster://prod/node", both, true},
		{"muster://prod/node/n1", both[:1], false},
		{"spiffe://prod/node/n1", both, false},
		{"muster://prod", both, false},
		{"muster:///node/n1", both, false},
		{"muster://prod/node/n1 muster://staging/node/n1", both, false},
	} {
		template := x509.Certificate{ExtKeyUsage: c.usage}
		for uri := range strings.FieldsSeq(c.uris) {
			template.URIs = append(template.URIs, must(url.Parse(uri)))
		}
		leaf, key := sign(template)
		testutil.WriteFile(t, dir+"/tls.crt", leaf+intermediate)
		block := &pem.Block{Type: "PRIVATE KEY", Bytes: must(x509.MarshalPKCS8PrivateKey(key))}
		testutil.WriteFile(t, dir+"/tls.key", string(pem.EncodeToMemory(block)))
		if _, err := auth.OpenNodeDir(dir, discard); (err == nil) != c.valid {
			t.Errorf("%s with %v: %v, want valid = %t", c.uris, c.usage, err, c.valid)
		}
	}
}

func TestNothingIsWrittenThatDoesNotWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		pki := testutil.NewPKI(t)
		wantRefusal := func(want string) {
			t.Helper()
			before := must(os.ReadFile(pki + "/n1/tls.key"))
			for _, name := range []string{"n1", "new"} {
				_, err := must(auth.OpenCA(pki, "")).Issue(auth.Subject{Role: auth.RoleNode, Name: name})
				if err == nil || !strings.Contains(err.Error(), want) {
					t.Errorf("%s: error %v, want %q", name, err, want)
				}
			}
			if _, err := os.Stat(pki + "/new"); err == nil ||
				!bytes.Equal(before, must(os.ReadFile(pki+"/n1/tls.key"))) {
				t.Errorf("files were written despite the error %q", want)
			}
		}
		testutil.WriteFile(t, pki+"/gossip.keys", "short")
		wantRefusal(": gossip.keys: line 1")
		time.Sleep(11 * 365 * 24 * time.Hour)
		wantRefusal("the CA in " + pki + " expired at")

		dir := t.TempDir()
		good, expired := auth.Subject{Role: auth.RoleNode, Name: "n1"}, auth.Subject{
			Role: auth.RoleNode, Name: "n2", Validity: -time.Minute,
		}
		if err := auth.Init(dir, "", good, expired); err == nil || len(must(os.ReadDir(dir))) > 0 {
			t.Errorf("error %v and the files %v, want an error and no files", err, must(os.ReadDir(dir)))
		}
	})
}

func TestPEMFilesMayHaveOtherBlocksAndByteOrderMarks(t *testing.T) {
	dir := testutil.NewPKI(t) + "/n1"
	read := func(name string) string { return "\uFEFF" + string(must(os.ReadFile(dir+name))) }
	bundle := read("/tls.key") + "-----BEGIN EC PARAMETERS-----\nBggqhkjOPQMBBw==\n-----END EC PARAMETERS-----\n" +
		read("/tls.crt")
	for name, content := range map[string]string{"/tls.key": bundle, "/tls.crt": bundle, "/ca.crt": read("/ca.crt")} {
		testutil.WriteFile(t, dir+name, content)
	}
	if _, err := auth.OpenNodeDir(dir, discard); err != nil {
		t.Error(err)
	}
}

func TestKeyInTheFileOfTheCAIsNotCopied(t *testing.T) {
	pki := testutil.NewPKI(t)
	testutil.WriteFile(t, pki+"/ca.crt",
		string(must(os.ReadFile(pki+"/ca.key")))+string(must(os.ReadFile(pki+"/ca.crt"))))
	dir := testutil.Issue(t, pki, "", auth.Subject{Role: auth.RoleNode, Name: "n4"})
	if bytes.Contains(must(os.ReadFile(dir+"/ca.crt")), []byte("PRIVATE KEY")) {
		t.Error("a node has got the key of the CA")
	}
}
