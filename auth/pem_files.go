package auth

import (
	"bytes"
	"crypto"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"syscall"
	"time"

	"github.com/musterhq/muster/internal/durable"
	"github.com/musterhq/muster/internal/textfile"
)

// OpenCAPool reads a file with the certificates of one or more CAs.
func OpenCAPool(path string) (*Files[x509.CertPool], error) {
	return openFiles(func(contents [][]byte) (*x509.CertPool, error) {
		caCerts, err := parseCertificates(contents[0])
		return poolOf(caCerts), inFile(path, err)
	}, path)
}

// OpenKeyPair reads the certificate and the key in a directory.
func OpenKeyPair(dir string) (*Files[tls.Certificate], error) {
	return openFiles(func(contents [][]byte) (*tls.Certificate, error) {
		pair, _, err := parseKeyPair(dir, contents[0], contents[1])
		return pair, err
	}, filepath.Join(dir, CertificateFile), filepath.Join(dir, KeyFile))
}

// parseKeyPair returns the key pair in a directory, and its certificate with the intermediates.
func parseKeyPair(dir string, certificate, key []byte) (*tls.Certificate, []*x509.Certificate, error) {
	path := filepath.Join(dir, CertificateFile)
	chain, err := parseCertificates(certificate)
	if err != nil {
		return nil, nil, inFile(path, err)
	}
	if expiry := expiryOf(chain); time.Now().After(expiry) {
		return nil, nil, fmt.Errorf("certificate %s expired at %s; renew it, for example with 'muster tls issue'",
			path, expiry.Format(time.RFC3339))
	}
	pair, err := tls.X509KeyPair(certificate, key)
	return &pair, chain, inFile(filepath.Join(dir, KeyFile), err)
}

func readCertificates(path string) ([]*x509.Certificate, error) {
	text, err := textfile.ReadFile(path)
	if err != nil {
		return nil, err
	}
	certificates, err := parseCertificates(text)
	return certificates, inFile(path, err)
}

// parseCertificates returns all certificates in a PEM file. Package pem skips corrupted blocks, but
// here such a block is an error: the file may be half written, and a node that lost a CA would
// refuse the other nodes.
func parseCertificates(text []byte) (certificates []*x509.Certificate, err error) {
	blocks := 0
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		blocks++
		if block.Type != "CERTIFICATE" {
			continue // such as the key, if one file has both
		}
		certificate, err := x509.ParseCertificate(block.Bytes)
		if err != nil {
			return nil, fmt.Errorf("PEM block %d is not a valid certificate: %w", blocks, err)
		}
		certificates = append(certificates, certificate)
	}
	if len(certificates) == 0 || blocks != bytes.Count(text, []byte("-----BEGIN")) {
		return nil, errors.New("file contains no PEM-encoded certificates or has a malformed PEM block")
	}
	return certificates, nil
}

// certificateOfKey finds the certificate that belongs to a key in the PEM format, and returns it
// with the parsed key. Both are nil if no certificate matches. A renewed CA has several
// certificates with the same key; the result is the one that expires last.
func certificateOfKey(candidates []*x509.Certificate, key []byte) (found *x509.Certificate, parsed crypto.PrivateKey) {
	for _, c := range candidates {
		pair, err := tls.X509KeyPair(encodeCertificates([]*x509.Certificate{c}), key)
		if err != nil {
			continue
		}
		if found == nil || c.NotAfter.After(found.NotAfter) {
			found = c
			parsed = pair.PrivateKey
		}
	}
	return found, parsed
}

func encodeCertificates(certificates []*x509.Certificate) []byte {
	var text bytes.Buffer
	for _, c := range certificates {
		text.Write(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Raw}))
	}
	return text.Bytes()
}

const (
	publicMode = 0o644
	keyMode    = 0o600
)

// file is a file that [writeFiles] writes.
type file struct {
	name    string
	content []byte
	mode    fs.FileMode
}

// publicFile returns a file that all users may read.
func publicFile(name string, content []byte) file {
	return file{name: name, content: content, mode: publicMode}
}

// keyFile returns a file that only its owner may read.
func keyFile(name string, content []byte) file {
	return file{name: name, content: content, mode: keyMode}
}

// writeFiles creates a directory if necessary, and replaces files in it. check may be nil; see
// [durable.Replace].
func writeFiles(dir string, check func(dir string) error, files ...file) error {
	if err := durable.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	defer func() { _ = syscall.Rmdir(dir) }() // This succeeds only if an error has left dir empty.
	var versions []durable.File
	for _, f := range files {
		versions = append(versions, durable.File{Name: f.name, Mode: f.mode, Write: durable.Bytes(f.content)})
	}
	return durable.Replace(dir, check, versions...)
}
