package server

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"net"
	nethttp "net/http"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/musterhq/muster/api"
	"github.com/musterhq/muster/auth"
	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/node"
)

func TestNodeIsSecureOrOnLoopbackOrInsecure(t *testing.T) {
	for want, change := range map[string]func(*Config){
		"HTTPAddr 10.0.0.1:1 is not a loopback": func(c *Config) { c.HTTPAddr = "10.0.0.1:1" },
		"PeerAddr :1 is not a loopback": func(c *Config) {
			c.PeerAddr, c.AdvertisePeer = ":1", "127.0.0.1:1"
		},
		"GossipAddr n1:1 is not a loopback":   func(c *Config) { c.GossipAddr = "n1:1" },
		"TLSDir and Insecure":                 func(c *Config) { c.TLSDir, c.Insecure = "tls", true },
		"Public has no effect without TLSDir": func(c *Config) { c.Public = auth.Patterns{"web"} },
		`"a b"`: func(c *Config) {
			c.TLSDir, c.Public = "tls", auth.Patterns{"a b"}
		},
		"<nil> with Insecure": func(c *Config) { c.HTTPAddr, c.Insecure = "10.0.0.1:1", true },
		"<nil> with TLSDir":   func(c *Config) { c.HTTPAddr, c.TLSDir = "10.0.0.1:1", "tls" },
	} {
		c := Config{ID: "n1", DataDir: "data", HTTPAddr: "localhost:1", PeerAddr: "[::1]:1", GossipAddr: "127.0.0.9:1"}
		change(&c)
		if want, _, _ = strings.Cut(want, " with "); !strings.Contains(fmt.Sprint(c.Validate()), want) {
			t.Errorf("got %v, want %s", c.Validate(), want)
		}
	}
}

// secureNode is a secure cluster of one node with real sockets, and the TLS directories of those who may try its ports.
type secureNode struct {
	*testNode
	pki      string
	subjects map[string]string // directories by description
}

func startSecureNode(t *testing.T) secureNode {
	pki, foreign := testutil.NewPKI(t), testutil.NewPKI(t)
	n := secureNode{newTestNode(t, "n1"), pki, map[string]string{
		"no certificate": "", "node": filepath.Join(pki, "n2"), "operator": filepath.Join(pki, "operator"),
		"node of another CA":      filepath.Join(foreign, "n1"),
		"operator of another CA":  filepath.Join(foreign, "operator"),
		"node of another cluster": testutil.Issue(t, pki, "staging", auth.Subject{Role: auth.RoleNode, Name: "s1"}),
		"operator of another cluster": testutil.Issue(t, pki, "staging",
			auth.Subject{Role: auth.RoleOperator, Name: "s2"}),
	}}
	n.conf.TLSDir = filepath.Join(pki, "n1")
	n.mustStart()
	return n
}

// as returns the configuration of a client that sends the certificate in a directory, and accepts any server.
func as(t *testing.T, dir string, maxVersion uint16) *tls.Config {
	config := &tls.Config{InsecureSkipVerify: true, MinVersion: tls.VersionTLS10, MaxVersion: maxVersion}
	if dir != "" {
		pair, err := auth.OpenKeyPair(dir)
		if err != nil {
			t.Fatal(err)
		}
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return pair.Get(), nil
		}
	}
	return config
}

// rawRequest sends a request on a connection and returns the first line of the response, or the error.
func rawRequest(conn net.Conn, text string) string {
	_ = conn.SetDeadline(time.Now().Add(testTimeout))
	_, _ = io.WriteString(conn, text)
	response := make([]byte, 4096)
	n, err := conn.Read(response)
	if err != nil {
		return "error: " + err.Error()
	}
	line, _, _ := strings.Cut(string(response[:n]), "\r")
	return line
}

func connect(t *testing.T, address string, config *tls.Config) net.Conn {
	t.Helper()
	conn, err := net.Dial("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close() })
	if config == nil {
		return conn
	}
	return tls.Client(conn, config)
}

const (
	listTokens   = "GET /v1/tokens HTTP/1.1\r\nHost: n1\r\n\r\n"
	startOfHTTP2 = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" // The peer port responds with its settings.
)

func TestOnlyAnOperatorsCertificateOpensTheAPI(t *testing.T) {
	t.Parallel()
	n := startSecureNode(t)
	for subject, dir := range n.subjects {
		want := "HTTP/1.1 401"
		if subject == "operator" {
			want = "HTTP/1.1 200"
		} else if strings.HasSuffix(subject, "another CA") {
			want = "error"
		}
		for _, version := range []uint16{tls.VersionTLS12, tls.VersionTLS13} {
			if got := rawRequest(connect(t, n.HTTPAddr(), as(t, dir, version)),
				listTokens); !strings.HasPrefix(got, want) {
				t.Errorf("%s with %s: got %q, want %s", subject, tls.VersionName(version), got, want)
			}
		}
	}
	oldTLS := as(t, n.subjects["operator"], tls.VersionTLS11)
	if got := rawRequest(connect(t, n.HTTPAddr(), oldTLS), listTokens); !strings.HasPrefix(got, "error") {
		t.Errorf("TLS 1.1: got %q, want an error", got)
	}
	if got := rawRequest(connect(t, n.HTTPAddr(), nil),
		"GET /healthz HTTP/1.1\r\nHost: n1\r\n\r\n"); got != "HTTP/1.0 400 Bad Request" {
		t.Errorf("plain HTTP: got %q, want the refusal of net/http", got)
	}
}

func TestOnlyANodesCertificateOpensThePeerPort(t *testing.T) {
	t.Parallel()
	n := startSecureNode(t)
	opens := func(config *tls.Config) bool {
		return !strings.HasPrefix(rawRequest(connect(t, n.PeerAddr(), config), startOfHTTP2), "error")
	}
	for subject, dir := range n.subjects {
		if got := opens(as(t, dir, tls.VersionTLS13)); got != (subject == "node") {
			t.Errorf("%s opens the port: %t", subject, got)
		}
	}
	if opens(nil) || opens(as(t, n.subjects["node"], tls.VersionTLS12)) {
		t.Error("the port opens without TLS, or with TLS 1.2")
	}
	testutil.Eventually(t, testTimeout, func() error {
		if log := n.log.String(); !strings.Contains(log, `for cluster \"staging\"`) {
			return errors.New("the log does not say why a node was refused")
		}
		return nil
	})
}

// A node must not send its log to another server that has taken over the address of a node.
func TestNodeVerifiesWhomItCalls(t *testing.T) {
	t.Parallel()
	n := startSecureNode(t)
	for subject, dir := range n.subjects {
		if dir == "" {
			continue
		}
		pair, _ := as(t, dir, 0).GetClientCertificate(nil)
		here, there := net.Pipe()
		//nolint:errcheck // until the pipe closes
		go io.Copy(io.Discard, tls.Server(there, &tls.Config{Certificates: []tls.Certificate{*pair}}))
		_ = here.SetDeadline(time.Now().Add(testTimeout))
		config := n.tls.PeerConfig().Clone()
		var verified error
		config.VerifyConnection = func(s tls.ConnectionState) error { // An alert would block on the pipe.
			verified = n.tls.PeerConfig().VerifyConnection(s)
			return nil
		}
		if err := tls.Client(here, config).Handshake(); err != nil || (verified == nil) != (subject == "node") {
			t.Errorf("a server with the certificate of %s: %v, %v", subject, verified, err)
		}
		_ = here.Close()
	}
}

// Slow: the node polls its TLS files, and real sockets rule out virtual time.
func TestRemovedCALosesItsOpenConnections(t *testing.T) {
	t.Parallel()
	n, next := startSecureNode(t), testutil.NewPKI(t)
	thief := connect(t, n.PeerAddr(), as(t, n.subjects["node"], 0))
	rawRequest(thief, startOfHTTP2+"\x00\x00\x00\x04\x00\x00\x00\x00\x00") // with empty settings
	operator := &nethttp.Client{Transport: &nethttp.Transport{TLSClientConfig: as(t, n.subjects["operator"], 0)}}
	defer operator.CloseIdleConnections()
	status := func() int {
		response, err := operator.Get(n.URL() + api.PathTokens)
		if err != nil {
			t.Fatal(err) // It has opened another connection.
		}
		defer response.Body.Close()
		_, _ = io.Copy(io.Discard, response.Body)
		return response.StatusCode
	}
	if got := status(); got != 200 {
		t.Fatalf("status %d before the rotation, want 200", got)
	}
	for _, name := range []string{"/n1/ca.crt", "/n1/tls.crt", "/n1/tls.key"} {
		testutil.Concatenate(t, n.pki+name, next+name)
	}
	if _, err := io.Copy(io.Discard, thief); err != nil {
		t.Errorf("the connection to the peer port is still open: %v", err)
	}
	if got := status(); got != 401 {
		t.Errorf("status %d on the old connection, want 401", got)
	}
}

func TestGossipNeedsTheKey(t *testing.T) {
	t.Parallel()
	n := startSecureNode(t)
	udp, _ := net.ResolveUDPAddr("udp", n.GossipAddr())
	for _, key := range [][]byte{nil, make([]byte, 32)} {
		config := memberlist.DefaultLocalConfig()
		config.BindAddr, config.BindPort, config.SecretKey, config.LogOutput = "127.0.0.1", 0, key, io.Discard
		foreign, err := memberlist.Create(config)
		if err != nil {
			t.Fatal(err)
		}
		_, joinErr := foreign.Join([]string{n.GossipAddr()})
		if _, pingErr := foreign.Ping(n.member.RaftID(), udp); joinErr == nil || pingErr == nil {
			t.Errorf("with the key %x, a join returns %v and a ping %v, want errors", key, joinErr, pingErr)
		}
		_ = foreign.Shutdown()
	}
}

func TestNodeIsToldWhyItCannotJoin(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		pki, foreign, first := testutil.NewPKI(t), testutil.NewPKI(t), network.newNode("n1")
		first.conf.TLSDir = pki + "/n1"
		first.mustStart()
		testutil.Concatenate(t, pki+"/n2/gossip.keys", foreign+"/gossip.keys")
		for dir, want := range map[string]string{
			pki + "/n2": "gossip.keys", foreign + "/n2": "ca.crt",
			"": "tls-dir", pki + "/n3": "",
		} {
			n := network.newNode(fmt.Sprint("new", network.hosts))
			n.conf.TLSDir, n.conf.Join = dir, []string{first.conf.GossipAddr}
			if err := n.tryStart(); err != nil {
				t.Fatal(err)
			}
			time.Sleep(10 * time.Second)
			if err := n.Ready(); (err == nil) != (want == "") || !strings.Contains(n.log.String(), want) {
				t.Errorf("with the directory %q, the node is ready: %v; want %q in its log", dir, err, want)
			}
		}
	})
}

// Memberlist panics if it gets a message with a valid signature, the old version of its encryption, and no valid
// padding.
func TestChangedGossipMessageDoesNotCrashTheNode(t *testing.T) {
	t.Parallel()
	n := startSecureNode(t)
	if got := rawRequest(connect(t, n.GossipAddr(), nil), "\x00\x00\x00\x00\x00"); !strings.HasPrefix(got, "error") {
		t.Errorf("an unauthenticated client gets the response %q, which it could change and send back", got)
	}

	block, _ := aes.NewCipher(n.tls.GossipKeys()[0])
	gcm, _ := cipher.NewGCMWithRandomNonce(block)
	conn, err := net.Dial("udp", n.GossipAddr())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	testutil.Eventually(t, testTimeout, func() error {
		// as if it was recorded, and its version changed
		_, _ = conn.Write(gcm.Seal([]byte{0}, nil, bytes.Repeat([]byte{0xff}, 32), nil))
		_, _ = conn.Write(append([]byte{1}, make([]byte, 64)...))
		if !strings.Contains(n.log.String(), "Decrypt packet failed") {
			return errors.New("the node has not got to the second packet")
		}
		return nil
	})
}

func TestLongChainIsRefusedOnEveryPort(t *testing.T) {
	t.Parallel()
	n := startSecureNode(t)
	valid, _ := as(t, n.subjects["node"], 0).GetClientCertificate(nil)
	for _, address := range []string{n.HTTPAddr(), n.PeerAddr(), n.GossipAddr()} {
		for length, wantRefusal := range map[int]bool{4: false, 5: true} {
			config, pair := as(t, "", 0), tls.Certificate{
				Certificate: slices.Repeat(valid.Certificate, length), PrivateKey: valid.PrivateKey,
			}
			config.Certificates = []tls.Certificate{pair}
			if got := rawRequest(connect(t, address, config), startOfHTTP2); strings.Contains(got,
				"bad certificate") != wantRefusal {
				t.Errorf("%d certificates at %s: got %q, want a refusal: %t", length, address, got, wantRefusal)
			}
		}
	}
}

// startSecureCluster starts three nodes with the TLS directories in pki.
func (w *testNetwork) startSecureCluster(pki string) (leader *testNode, followers []*testNode) {
	nodes := w.startCluster()
	for _, n := range nodes {
		n.stop()
	}
	for _, n := range nodes {
		n.conf.TLSDir = filepath.Join(pki, n.conf.ID)
		if err := n.tryStart(); err != nil {
			n.t.Fatal(err)
		}
	}
	time.Sleep(10 * time.Second)
	return leaderOf(nodes[0].t, nodes)
}

func TestNodeWithAnExpiredCertificateIsNeitherReadyNorHealthy(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		pki := testutil.NewPKI(t)
		leader, followers := network.startSecureCluster(pki)
		expiring := followers[0]
		testutil.Issue(t, pki, "", auth.Subject{Role: auth.RoleNode, Name: expiring.conf.ID, Validity: 5 * time.Second})
		for range 2 { // with its old connections, and without
			time.Sleep(5100 * time.Millisecond)
			for _, err := range []error{expiring.Ready(), expiring.node.ReadyWithoutLeader()} {
				if !strings.Contains(fmt.Sprint(err), "certificate expired") {
					t.Errorf("the node says %v, want that its certificate has expired", err)
				}
			}
			for _, n := range []*testNode{leader, followers[1]} {
				c := n.member.Describe(t.Context())
				named := slices.ContainsFunc(c.Nodes, func(n api.Node) bool {
					return strings.Contains(n.Problem, "expired")
				})
				if c.FailureTolerance != 0 || !named || n.Ready() != nil {
					t.Errorf("%s shows %+v and is ready: %v; want no tolerance, the cause, and no error", n.conf.ID,
						c, n.Ready())
				}
			}
		}
		testutil.Issue(t, pki, "", auth.Subject{Role: auth.RoleNode, Name: expiring.conf.ID})
		time.Sleep(5 * time.Second)
		if got := leader.member.Describe(t.Context()).FailureTolerance; got != 1 || expiring.Ready() != nil {
			t.Errorf("after the renewal, the tolerance is %d, and the node says %v; want 1 and no error", got,
				expiring.Ready())
		}
	})
}

// The followers still trust the certificate with which the leader has dialed them.
// So the leader must close these connections.
func TestLeaderWithAnotherCALosesItsLeadership(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		leader, followers := network.startSecureCluster(testutil.NewPKI(t))
		other := testutil.NewPKI(t)
		for _, name := range []string{"/ca.crt", "/tls.crt", "/tls.key"} {
			testutil.Concatenate(t, leader.conf.TLSDir+name, other+"/n1"+name)
		}
		time.Sleep(15 * time.Second)
		leaderOf(t, followers)
		if err := leader.Ready(); !strings.Contains(fmt.Sprint(err), "ca.crt") {
			t.Errorf("the former leader says %v, want that TLS fails", err)
		}
	})
}

// The certificates are renewed in time, but the open connections still have the old ones when these expire.
func TestExpiryAfterARenewalCausesNoElection(t *testing.T) {
	t.Parallel()
	simulate(t, func(t *testing.T, network *testNetwork) {
		pki := testutil.NewPKI(t)
		nodes := []*testNode{network.newNode("n1"), network.newNode("n2"), network.newNode("n3")}
		issue := func(n *testNode) string {
			return testutil.Issue(t, pki, "",
				auth.Subject{Role: auth.RoleNode, Name: n.conf.ID, Validity: 20 * time.Second})
		}
		for _, n := range nodes {
			n.conf.TLSDir, n.conf.BootstrapExpect, n.conf.Join = issue(n), 3, []string{nodes[0].conf.GossipAddr}
			if err := n.tryStart(); err != nil {
				t.Fatal(err)
			}
		}
		for _, n := range nodes {
			testutil.Eventually(t, testTimeout, n.Ready)
		}
		operator, _ := as(t, pki+"/operator", 0).GetClientCertificate(nil)
		term := nodes[0].member.Term()
		for i := range testutil.ShortOr(90, 200) { // Even the short run outlasts the first certificates.
			n := nodes[i%3]
			if i%20 < 3 {
				issue(n)
			}
			chain := []*x509.Certificate{operator.Leaf}
			caller, err := n.node.Authenticate(t.Context(), node.Caller{}, node.Credentials{Chain: chain}, false)
			if err == nil {
				_, err = n.node.CreateToken(t.Context(), caller,
					api.CreateTokenRequest{Name: "web", Permissions: auth.Permissions{Metrics: true}})
			}
			if err != nil {
				t.Fatalf("write %d: %v", i, err)
			}
			time.Sleep(300 * time.Millisecond)
		}
		if got := nodes[0].member.Term(); got != term {
			t.Errorf("the term is %d, want %d", got, term)
		}
	})
}

func TestCertificateOfAServiceOpensNoPort(t *testing.T) {
	t.Parallel()
	n := startSecureNode(t)
	forChecks, err := n.tls.HealthCheckCertificate()
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range []*auth.ServiceCertificate{testutil.ServiceCertificate(t, n.pki, "operator"), forChecks} {
		config := as(t, "", 0)
		config.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
			return &c.Pair, nil
		}
		for _, address := range []string{n.HTTPAddr(), n.PeerAddr(), n.GossipAddr()} {
			if got := rawRequest(connect(t, address, config), listTokens); !strings.Contains(got, "bad certificate") {
				t.Errorf("%s at %s: got %q, want a refused certificate", c.Name, address, got)
			}
		}
	}
}
