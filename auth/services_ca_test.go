package auth

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/musterhq/muster/registry"
)

func orPanic[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// signingNode returns the CA of a new cluster, and the directory of its node.
func signingNode(t *testing.T) (*CA, *NodeDir) {
	dir := t.TempDir()
	if err := Init(dir, "", Subject{Role: RoleNode, Name: "n1"},
		Subject{Role: RoleOperator, Name: "operator"}); err != nil {
		t.Fatal(err)
	}
	return orPanic(OpenCA(dir, "")), orPanic(OpenNodeDir(filepath.Join(dir, "n1"), slog.New(slog.DiscardHandler)))
}

func (d *NodeDir) issueTo(service string) (*ServiceCertificate, error) {
	request := orPanic(NewCertificateRequest())
	issued, err := d.SignService(service, request.CSR, DefaultServiceValidity)
	if err != nil {
		return nil, err
	}
	return request.Complete(issued)
}

// replace changes files, and returns why the node does not use them.
func (d *NodeDir) replace(files ...file) string {
	orPanic(0, writeFiles(d.path, nil, files...))
	d.Reload(slog.New(slog.DiscardHandler))
	return d.Status().ReloadError
}

// childOf returns a new CA, and its files for a node. If the parent is zero, it is a root.
func childOf(parent *CA, validity time.Duration) (*CA, []file) {
	certificate, key, err := parent.sign(&x509.Certificate{
		Subject: pkix.Name{CommonName: rand.Text()}, IsCA: true, KeyUsage: x509.KeyUsageCertSign,
	}, validity)
	child := &CA{trusted: orPanic(certificate, err)}
	child.certificate, child.key = certificateOfKey(orPanic(parseCertificates(certificate)), key)
	return child, []file{{ServicesCAFile, certificate, publicMode}, {ServicesKeyFile, key, keyMode}}
}

func TestNamesInTheCertificateOfAService(t *testing.T) {
	_, d := signingNode(t)
	for service, want := range map[string]string{
		"shop":                    "[spiffe://muster/service/shop] [shop shop.service.muster] shop",
		"payments.service.muster": "[spiffe://muster/service/payments.service.muster] [] ",
	} {
		c := orPanic(d.issueTo(service)).Pair.Leaf
		if got := fmt.Sprintf("%s %s %s", c.URIs, c.DNSNames, c.Subject.CommonName); got != want ||
			c.NotAfter.Sub(c.NotBefore) != 25*time.Hour {
			t.Errorf("got %s from %s to %s, want %s", got, c.NotBefore, c.NotAfter, want)
		}
	}
	for _, service := range []string{"", "a/b", "a:b", "..", "Shop", NodeName, registry.HostService} {
		if _, err := d.issueTo(service); !errors.Is(err, registry.ErrInvalid) {
			t.Errorf("%q: got %v, want an invalid name", service, err)
		}
	}
}

func TestRequestWithOtherNamesIsRefused(t *testing.T) {
	_, d := signingNode(t)
	own := spiffeID(DefaultCluster, "/service/shop")
	encode := func(curve elliptic.Curve, r x509.CertificateRequest) []byte {
		return orPanic(x509.CreateCertificateRequest(rand.Reader, &r, orPanic(ecdsa.GenerateKey(curve, rand.Reader))))
	}
	sign := func(request []byte) (IssuedCertificate, error) {
		return d.SignService("shop",
			string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: request})), time.Hour)
	}
	forged := encode(elliptic.P256(), x509.CertificateRequest{})
	forged[len(forged)-1]++
	for name, request := range map[string][]byte{
		"second URI": encode(elliptic.P256(),
			x509.CertificateRequest{URIs: []*url.URL{own, spiffeID(DefaultCluster, nodePath)}}),
		"DNS name":  encode(elliptic.P256(), x509.CertificateRequest{DNSNames: []string{"payments"}}),
		"address":   encode(elliptic.P256(), x509.CertificateRequest{IPAddresses: []net.IP{net.IPv6loopback}}),
		"weak key":  encode(elliptic.P224(), x509.CertificateRequest{}),
		"signature": forged,
	} {
		if _, err := sign(request); !errors.Is(err, registry.ErrInvalid) {
			t.Errorf("%s: got %v, want an invalid request", name, err)
		}
	}
	isCA := pkix.Extension{Id: []int{2, 5, 29, 19}, Value: []byte{0x30, 3, 1, 1, 0xff}}
	issued := orPanic(sign(encode(elliptic.P256(), x509.CertificateRequest{
		Subject: pkix.Name{CommonName: "payments"}, URIs: []*url.URL{own}, ExtraExtensions: []pkix.Extension{isCA},
	})))
	if c := orPanic(parseCertificates([]byte(issued.Chain)))[0]; c.IsCA || c.Subject.CommonName != "shop" {
		t.Errorf("the certificate has the subject %s, and is a CA: %t", c.Subject, c.IsCA)
	}
}

func TestServicesCAMustNotVerifyUnderTheClustersCA(t *testing.T) {
	for name, files := range map[string]func(*CA) []file{
		"intermediate": func(ca *CA) []file { _, files := childOf(ca, time.Hour); return files },
		"the same CA": func(ca *CA) []file {
			return []file{
				{ServicesCAFile, ca.trusted, publicMode},
				{ServicesKeyFile, orPanic(os.ReadFile(filepath.Join(ca.dir, CAKeyFile))), keyMode},
			}
		},
		"added to ca.crt": func(ca *CA) []file {
			return []file{{CAFile, slices.Concat(ca.trusted, orPanic(ca.servicesFiles())[0].content), publicMode}}
		},
	} {
		ca, d := signingNode(t)
		if got := d.replace(files(ca)...); !strings.Contains(got, "issue operator certificates") {
			t.Errorf("%s: the node has the error %q", name, got)
		}
	}
}

func TestHiddenChainToTheClustersCAGivesNoPermission(t *testing.T) {
	ca, d := signingNode(t)
	company, _ := childOf(new(CA), time.Hour)
	hidden, _ := childOf(company, time.Hour)
	services, files := childOf(hidden, time.Hour)
	d.replace(append(files, file{CAFile, slices.Concat(ca.trusted, company.trusted), publicMode})...)
	for issuer, accepted := range map[*CA]bool{hidden: true, services: false} {
		operator, _, err := issuer.sign(&x509.Certificate{
			URIs: []*url.URL{Identity{DefaultCluster, RoleOperator, "anna"}.uri()},
		}, time.Hour)
		sent := orPanic(parseCertificates(slices.Concat(orPanic(operator, err), issuer.trusted, hidden.trusted)))
		if _, err := d.Identify(sent, RoleOperator); (err == nil) != accepted {
			t.Errorf("got %v, want to be accepted: %t", err, accepted)
		}
	}
}

func TestIntermediateOfAnotherCA(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, d := signingNode(t)
		company, _ := childOf(new(CA), time.Hour)
		var issued []*ServiceCertificate
		for range 2 {
			_, files := childOf(company, caValidity)
			files[0].content = slices.Concat(company.trusted, files[0].content)
			d.replace(files...)
			issued = append(issued, orPanic(d.issueTo("shop")))
		}
		if c := issued[0]; len(c.Pair.Certificate) != 2 || time.Until(c.ExpiresAt()) != time.Hour {
			t.Errorf("the chain has %d certificates until %s, want 2 until the expiry of the root",
				len(c.Pair.Certificate), c.ExpiresAt())
		}
		sent := orPanic(x509.ParseCertificates(slices.Concat(issued[1].Pair.Certificate...)))
		if _, err := issued[0].Verify(sent, x509.ExtKeyUsageClientAuth); err == nil {
			t.Error("another intermediate of the company can issue identities")
		}
		time.Sleep(time.Hour)
		restarted := orPanic(OpenNodeDir(d.path, slog.New(slog.DiscardHandler))) // The registry must keep working.
		if _, err := restarted.issueTo("shop"); !strings.Contains(fmt.Sprint(err), "CA expired") {
			t.Errorf("got %v, want an expired CA", err)
		}
	})
}

func TestServicesCAIsCopiedToTheNodes(t *testing.T) {
	ca, d := signingNode(t)
	for _, path := range append(orPanic(filepath.Glob(ca.dir+"/services.*")), d.file(ServicesCAFile),
		d.file(ServicesKeyFile)) {
		orPanic(0, os.Remove(path))
	}
	orPanic(ca.Issue(Subject{Role: RoleNode, Name: "n1"}))
	d.replace()
	if _, err := d.issueTo("shop"); !errors.Is(err, ErrNoServicesCA) {
		t.Errorf("got %v, want %v", err, ErrNoServicesCA)
	}
	if _, err := ca.CopyServicesCA(); !strings.Contains(fmt.Sprint(err), "muster tls init") {
		t.Errorf("got %v, want an error that says how to make the CA", err)
	}
	orPanic(0, ca.createServicesCA())
	var issued []*ServiceCertificate
	for range 2 {
		if dirs := orPanic(ca.CopyServicesCA()); !slices.Equal(dirs, []string{d.path}) {
			t.Errorf("the key was copied to %s, want only the node", dirs)
		}
		d.replace()
		issued = append(issued, orPanic(d.issueTo("shop")))
	}
	if !issued[1].KeepsCAsOf(issued[0]) {
		t.Error("the second call has replaced the CA")
	}
}

func TestFilesOfOthersAreNotOverwritten(t *testing.T) {
	ca, d := signingNode(t)
	dir := t.TempDir()
	orPanic(0, orPanic(d.issueTo("shop")).Save(dir))
	if orPanic(LoadServiceCertificate(dir, "shop")) == nil ||
		orPanic(os.Stat(filepath.Join(dir, KeyFile))).Mode() != keyMode {
		t.Error("the certificate is missing, or others can read its key")
	}
	for _, dir := range []string{dir, ca.dir, d.path} {
		if _, err := LoadServiceCertificate(dir, "payments"); err == nil {
			t.Errorf("%s would be overwritten", dir)
		}
	}
}
