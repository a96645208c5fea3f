package integration

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/api/apiclient"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/client"
	"github.com/musterhq/muster/internal/concurrent"
	"github.com/musterhq/muster/test/testcluster"
)

// Certificates, the CA, gossip keys and a token are rotated in three nodes under load. No call may fail.
func TestRotationFailsNoCall(t *testing.T) {
	r := startRotation(t)
	stopLoad := r.startLoad()
	r.rotateCertificates()
	r.rotateCA()
	r.rotateGossipKeys()
	r.rotateToken()

	// The directory of the CA still has the old gossip key, so a new node gets that one. It warns after 5 s. That also
	// keeps the load running until the nodes have closed the connections with old certificates, which takes up to 4 s.
	late := r.Add(testcluster.Secure)
	r.waitForLog(late.Log, "no response from any join address", 1)
	r.waitForLog(r.Nodes[0].Log, wrongKeyMessage, 1)
	stopLoad()
	waitFor(t, func(context.Context) error {
		output, err := muster(t, "doctor", "--addr", r.Nodes[0].HTTP, "--tls-dir", r.operator)
		if err != nil {
			return fmt.Errorf("muster doctor: %w, want that it finds nothing:\n%s", err, output)
		}
		return nil
	})
	r.write(r.read(r.next, auth.GossipKeysFile), auth.GossipKeysFile, filepath.Join(r.pki, late.Name))
	r.AwaitReady() // So only the key has kept the node out.
	r.requireNoSecrets()
}

// rotation is a secure cluster with its clients. The first node reads a copy of its TLS directory, which changes like a
// Secret that Kubernetes has mounted. The other nodes read their TLS directories in pki.
type rotation struct {
	*testcluster.Processes
	t         *testing.T
	pki, next string   // directories of the first and the second CA
	nodeDirs  []string // in pki
	operator  string   // directory in pki
	mount     string   // TLS directory of the first node
	clientDir string   // has the token file of the SDK, and the logs of the clients
	token     api.CreatedToken
	secrets   []string // all tokens, and the lines of all keys
}

const (
	loadedMessage   = "reloaded changed files"
	wrongKeyMessage = "no installed keys could decrypt"
	tokenFile       = "token"
)

func startRotation(t *testing.T) *rotation {
	c := testcluster.PrepareProcesses(t, 3, "--bootstrap-expect", "3", "--log-level", "debug", testcluster.Secure,
		testcluster.StableLeader)
	first := c.Nodes[0]
	r := &rotation{
		Processes: c, t: t, pki: first.PKI, operator: first.OperatorDir(), next: t.TempDir(), mount: t.TempDir(),
		clientDir: t.TempDir(),
	}
	r.updateMount()
	first.AddFlags("--tls-dir", r.mount)
	for _, p := range c.Nodes {
		r.nodeDirs = append(r.nodeDirs, filepath.Join(r.pki, p.Name))
		p.Start()
	}
	c.AwaitReady()
	r.collectKeys()
	r.token = r.createToken("shop")
	r.write(r.token.Secret, tokenFile, r.clientDir)
	return r
}

func (r *rotation) rotateCertificates() {
	r.change(func() { r.tls("issue", r.pki, "--operator", "operator") }, r.operatorLog)
	r.requireServedCertificates()

	p, dir := r.Nodes[1], r.nodeDirs[1]
	good := r.read(dir, auth.CertificateFile)
	r.write(good[:len(good)/2], auth.CertificateFile, dir)
	r.waitForLog(p.Log, "failed to reload file.*tls.crt: .*certificates", 1)
	r.requireServed(p, good)
	r.write(good, auth.CertificateFile, dir)
}

func (r *rotation) rotateCA() {
	r.tls("init", r.next)
	mustMuster(r.t, "tls", "issue", "--dir", r.pki, "--operator", "old")
	listAsOldOperator := []string{
		"token", "list", "--addr", r.Nodes[0].HTTP, "--tls-dir", filepath.Join(r.pki, "old"),
		"--ca-file", filepath.Join(r.pki, auth.CAFile),
	}
	trust := func(caPool string) {
		r.change(func() {
			r.write(caPool, auth.CAFile, append(r.nodeDirs, r.operator, r.pki)...)
		}, r.operatorLog, r.sdkLog(0), r.sdkLog(1), r.sdkLog(2))
	}

	trust(r.read(r.pki, auth.CAFile) + r.read(r.next, auth.CAFile))
	r.change(func() {
		for _, dir := range append(r.nodeDirs, r.operator) {
			for _, name := range []string{auth.KeyFile, auth.CertificateFile} {
				r.write(r.read(r.next, filepath.Base(dir), name), name, dir)
			}
		}
	}, r.operatorLog)
	r.requireServedCertificates()
	mustMuster(r.t, listAsOldOperator...)

	trust(r.read(r.next, auth.CAFile))
	if output, err := muster(r.t, listAsOldOperator...); err == nil {
		r.t.Errorf("an operator of the old CA got %q, want a refusal", output)
	}
	r.write(r.read(r.next, auth.CAKeyFile), auth.CAKeyFile, r.pki) // for further nodes
}

func (r *rotation) rotateGossipKeys() {
	old, next := r.read(r.pki, auth.GossipKeysFile), r.read(r.next, auth.GossipKeysFile)
	for _, keys := range []string{old + next, next + old, next} {
		r.change(func() { r.write(keys, auth.GossipKeysFile, r.nodeDirs...) })
	}
	for _, p := range r.Nodes {
		if strings.Contains(p.Log(), wrongKeyMessage) {
			r.t.Errorf("%s has logged %q, want that it reads all gossip", p.Name, wrongKeyMessage)
		}
	}
}

func (r *rotation) rotateToken() {
	r.write(r.createToken(r.token.Name).Secret, tokenFile, r.clientDir)
	mustMuster(r.t, "token", "revoke", r.token.ID, "--addr", r.Nodes[0].HTTP, "--tls-dir", r.operator)
	testcluster.AwaitWrites(r.t, r.URLs()...)
	for _, p := range r.Nodes {
		if response, err := registerWithToken(p, r.token, "revoked"); err != nil ||
			response.Status != http.StatusUnauthorized {
			r.t.Errorf("%s responds to the old token with %d %s %v, want 401", p.Name, response.Status,
				response.Body, err)
		}
	}
}

// startLoad starts clients that fail the test if a call fails. The function stop ends them, and checks the results.
func (r *rotation) startLoad() (stop func()) {
	t, leader := r.t, r.Leader()
	elections := r.countElections()
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	repeat := func(name string, interval time.Duration, call func(id string) error) {
		running.Go(func() {
			n := 0
			for ; concurrent.Sleep(ctx, interval); n++ {
				if err := call(fmt.Sprintf("%s-%05d", name, n)); err != nil {
					t.Errorf("%s: call %d of %s has failed: %v", time.Now().Format(time.StampMilli), n, name, err)
					return
				}
			}
			t.Logf("%s: %d calls", name, n)
		})
	}
	// Calls do not use ctx, so that its end fails none of them.
	calls := context.WithoutCancel(ctx)

	// These writes have no idempotency key, so neither the client nor the follower can retry them.
	token := r.createToken("plain")
	for _, p := range r.Others(leader) {
		repeat("plain-"+p.Name, time.Millisecond, func(id string) error {
			response, err := registerWithToken(p, token, id)
			if err == nil && response.Status != http.StatusCreated {
				err = fmt.Errorf("%d %s, want 201", response.Status, response.Body)
			}
			return err
		})
	}

	operator, err := apiclient.NewWith(apiclient.Options{
		Addresses: r.URLs(), Credentials: apiclient.Credentials{TLSDir: r.operator}, Logger: r.newLogger("operator"),
	})
	r.must(err)
	t.Cleanup(operator.Close)
	repeat("operator", 20*time.Millisecond, func(id string) error {
		_, err1 := apiclient.Do(calls, operator, apiclient.ListTokens())
		_, err2 := apiclient.Do(calls, operator, apiclient.Register(instance("operated", id)))
		return errors.Join(err1, err2)
	})

	var watches []*watch
	for n, p := range r.Nodes {
		name := fmt.Sprint("sdk", n)
		sdk := newClient(t, client.Config{
			TokenFile: filepath.Join(r.clientDir, tokenFile), CAFile: filepath.Join(r.pki, auth.CAFile),
			Logger: r.newLogger(name),
		}, p)
		leased, err := sdk.Register(calls, instance(name, "leased"), client.WithTTL(3*time.Second))
		r.must(err)
		watches = append(watches, startWatch(t, sdk, name, "watched"))
		repeat(name, 50*time.Millisecond, func(id string) error {
			if s := leased.Status(); s.Err != nil || s.Reregistered > 0 {
				return fmt.Errorf("the registration has the status %+v, want that all heartbeats succeed", s)
			}
			registration, err := sdk.Register(calls, instance(name, id))
			if err != nil {
				return err
			}
			found, err := sdk.DiscoverWith(calls, name, client.Linearizable())
			if err == nil && len(found) != 2 {
				err = fmt.Errorf("discovered %v, want leased and %s", found, id)
			}
			return errors.Join(err, registration.Close(calls))
		})
	}

	end := func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(end)
	return func() {
		end()
		if now := r.countElections(); now != elections {
			t.Errorf("the rotations have caused %d elections, want none", now-elections)
		}
		testcluster.Batch(t, leader.HTTP,
			[]string{`{"register": {"service":"watched","id":"last","address":"10.0.0.7","port":8080}}`})
		waitForWatches(t, watches, "last")
		for n := range watches {
			if log := r.sdkLog(n)(); strings.Contains(log, "level=WARN") {
				t.Errorf("want no warning of the SDK:\n%s", log)
			}
		}
	}
}

// registerWithToken sends one request on a new connection.
func registerWithToken(p *testcluster.Process, token api.CreatedToken, id string) (testcluster.Response, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	return testcluster.DoWithToken(ctx, token.Secret, http.MethodPut, p.HTTP+api.PathInstance("plain", id),
		`{"address":"10.0.0.7","port":8080}`)
}

func (r *rotation) countElections() (n int) {
	for _, p := range r.Nodes {
		n += strings.Count(p.Log(), "acquired leadership")
	}
	return n
}

// change lets edit change the files in pki, and waits until all nodes and the clients with these logs have loaded them.
// The first node gets them last, so that the nodes have different files for a second.
func (r *rotation) change(edit func(), clientLogs ...func() string) {
	r.t.Helper()
	load := func(edit func(), logs ...func() string) {
		var before []int
		for _, log := range logs {
			before = append(before, strings.Count(log(), loadedMessage))
		}
		edit()
		for n, log := range logs {
			r.waitForLog(log, loadedMessage, before[n]+1)
		}
	}
	load(edit, append(clientLogs, r.Nodes[1].Log, r.Nodes[2].Log)...)
	load(r.updateMount, r.Nodes[0].Log)
	r.collectKeys()
}

// updateMount copies the first node's TLS directory as Kubernetes does: each file is a link into ..data, which is a
// link that is replaced.
func (r *rotation) updateMount() {
	version, data := ".."+rand.Text(), filepath.Join(r.mount, "..data")
	r.must(os.Mkdir(filepath.Join(r.mount, version), 0o700))
	for _, name := range []string{
		auth.CAFile, auth.CertificateFile, auth.KeyFile, auth.GossipKeysFile, auth.ServicesCAFile, auth.ServicesKeyFile,
	} {
		r.write(r.read(r.pki, r.Nodes[0].Name, name), name, filepath.Join(r.mount, version))
		if err := os.Symlink(filepath.Join("..data", name), filepath.Join(r.mount, name)); !errors.Is(err,
			os.ErrExist) {
			r.must(err)
		}
	}
	r.must(os.Symlink(version, data+"_tmp"))
	r.must(os.Rename(data+"_tmp", data))
}

// tls runs a command of muster tls for all nodes.
func (r *rotation) tls(command, dir string, flags ...string) {
	mustMuster(r.t,
		append([]string{"tls", command, "--dir", dir, "--node", "n1", "--node", "n2", "--node", "n3"}, flags...)...)
}

func (r *rotation) createToken(name string) api.CreatedToken {
	token := testcluster.CreateToken(r.t, r.Nodes[0].HTTP, name,
		auth.Permissions{Write: auth.Patterns{"plain", "sdk*", "watched"}})
	r.secrets = append(r.secrets, token.Secret)
	return token
}

// requireServedCertificates checks that each node serves the certificate that its TLS directory has now.
func (r *rotation) requireServedCertificates() {
	for n, p := range r.Nodes {
		r.requireServed(p, r.read(r.nodeDirs[n], auth.CertificateFile))
	}
}

func (r *rotation) requireServed(p *testcluster.Process, want string) {
	config, err := testcluster.ClientTLS(r.pki)
	r.must(err)
	conn, err := tls.Dial("tcp", strings.TrimPrefix(p.HTTP, "https://"), config)
	r.must(err)
	defer conn.Close()
	got := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: conn.ConnectionState().PeerCertificates[0].Raw})
	if string(got) != want {
		r.t.Fatalf("%s serves\n%swant\n%s", p.Name, got, want)
	}
}

// collectKeys adds the lines of the current keys to the secrets.
func (r *rotation) collectKeys() {
	for _, pattern := range []string{"*.key*", "*/*.key*"} {
		paths, _ := filepath.Glob(filepath.Join(r.pki, pattern)) // The pattern is valid.
		for _, path := range paths {
			r.secrets = append(r.secrets, regexp.MustCompile(`[\w+/]{40,}`).FindAllString(r.read(path), -1)...)
		}
	}
}

func (r *rotation) requireNoSecrets() {
	r.collectKeys()
	texts := map[string]string{
		"the logs of the clients": r.operatorLog() + r.sdkLog(0)() + r.sdkLog(1)() + r.sdkLog(2)(),
	}
	for _, p := range r.Nodes {
		metrics := get(r.t, p.HTTP+api.PathMetrics)
		if metrics.Status != http.StatusOK {
			r.t.Errorf("metrics of %s: %d %s, want 200", p.Name, metrics.Status, metrics.Body)
		}
		texts["the metrics of "+p.Name], texts["the log of "+p.Name] = string(metrics.Body), p.Log()
	}
	slices.Sort(r.secrets)
	for _, secret := range slices.Compact(r.secrets) {
		for name, text := range texts {
			if strings.Contains(text, secret) {
				r.t.Errorf("found %s in %s, want no secret", secret, name)
			}
		}
	}
}

// waitForLog waits until a regular expression has this many matches in a log.
func (r *rotation) waitForLog(log func() string, pattern string, count int) {
	r.t.Helper()
	waitFor(r.t, func(context.Context) error {
		if text := log(); len(regexp.MustCompile(pattern).FindAllStringIndex(text, count)) < count {
			return fmt.Errorf("want %q %d times in the log that ends with:\n%s", pattern, count,
				text[max(0, len(text)-2000):])
		}
		return nil
	})
}

func (r *rotation) newLogger(name string) *slog.Logger {
	f, err := os.Create(filepath.Join(r.clientDir, name))
	r.must(err)
	r.t.Cleanup(func() { _ = f.Close() })
	return slog.New(slog.NewTextHandler(f, &slog.HandlerOptions{Level: slog.LevelDebug}))
}

func (r *rotation) operatorLog() string { return r.read(r.clientDir, "operator") }

func (r *rotation) sdkLog(n int) func() string {
	return func() string { return r.read(r.clientDir, fmt.Sprint("sdk", n)) }
}

func (r *rotation) read(path ...string) string {
	content, err := os.ReadFile(filepath.Join(path...))
	r.must(err)
	return string(content)
}

// write replaces a file in each directory. No reader sees a part of it.
func (r *rotation) write(content, name string, dirs ...string) {
	for _, dir := range dirs {
		path := filepath.Join(dir, name)
		r.must(os.WriteFile(path+".new", []byte(content), 0o600))
		r.must(os.Rename(path+".new", path))
	}
}

func (r *rotation) must(err error) {
	r.t.Helper()
	if err != nil {
		r.t.Fatal(err)
	}
}
