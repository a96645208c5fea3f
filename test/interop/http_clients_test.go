package interop

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	consul "github.com/hashicorp/consul/api"
	"golang.org/x/net/websocket"

	"github.com/musterhq/muster/internal/testutil"
	"github.com/musterhq/muster/test/testcluster"
)

// These are the responses of [reportPath]. A request in a plain TCP tunnel counts as direct,
// because the proxy can't balance or retry it.
const (
	direct  = "direct"
	proxied = "proxied"
)

// httpClient is a program in testdata/clients. It prints the response for the URL in its argument.
type httpClient struct {
	file     string
	commands []string // Each of them runs the program.
}

var (
	goRun  = []string{"go run"}
	python = []string{"/usr/bin/python3"} // Only Debian's Python finds Debian's libraries.
	node   = []string{"node24", "node26"}

	// JVMs in different PID namespaces can have the same PID, and would collide at its file in /tmp.
	java = []string{"java -XX:-UsePerfData -cp " + jars}
	jars = debianJars("okhttp", "okio", "httpclient5", "httpcore5", "httpcore5-h2", "slf4j-api")
)

// httpClients has the programs for the rows of the table in the proxy guide.
var httpClients = map[string]httpClient{
	"curl":                              {"curl.sh", []string{"sh"}},
	"Wget":                              {"wget.sh", []string{"sh"}},
	"Go, `net/http`":                    {"default.go", goRun},
	"Go, your own `http.Transport`":     {"transport.go", goRun},
	"Python, `urllib`":                  {"with_urllib.py", python},
	"Python, Requests":                  {"with_requests.py", python},
	"Python, HTTPX":                     {"with_httpx.py", python},
	"Python, aiohttp":                   {"with_aiohttp.py", python},
	"Python, urllib3":                   {"with_urllib3.py", python},
	"Node.js, `fetch`":                  {"fetch.mjs", node},
	"Node.js, `node:http`":              {"http.mjs", node},
	"Node.js, Axios":                    {"axios.mjs", []string{"node20", "node24", "node26"}},
	"Node.js, ws":                       {"ws.mjs", node},
	"Node.js before 22.21, `fetch`":     {"fetch_undici.mjs", []string{"node20"}},
	"Node.js before 22.21, `node:http`": {"http_agent.mjs", []string{"node20"}},
	"Java, `HttpClient`":                {"Standard.java", java},
	"Java, `HttpURLConnection`":         {"Connection.java", java},
	"Java, OkHttp":                      {"OkHttp.java", java},
	"Java, Apache HttpClient":           {"Apache.java", java},
	"Ruby, `Net::HTTP`":                 {"net_http.rb", []string{"ruby"}},
	"PHP, cURL":                         {"curl.php", []string{"php"}},
	"PHP, Guzzle":                       {"guzzle.php", []string{"php"}},
	".NET, `HttpClient`":                {"client.cs", []string{"dotnet run --disable-build-servers"}},
}

// replaceableLine matches the line of a program that the line from the guide replaces.
var replaceableLine = regexp.MustCompile(`\S.* (//|#) replaced by the guide's line`)

func TestHTTPClientsNeedWhatTheGuideSays(t *testing.T) {
	table := readClientTable(t)
	documented, tested := slices.Sorted(maps.Keys(table)), slices.Sorted(maps.Keys(httpClients))
	if !slices.Equal(documented, tested) {
		t.Fatalf("the guide has the clients\n%q, want\n%q", documented, tested)
	}
	startPayments(t)
	for _, name := range tested {
		client := httpClients[name]
		t.Run(client.file, func(t *testing.T) {
			t.Parallel()
			for _, command := range client.commands {
				source := readClient(t, client.file)
				if line := table[name]; line != "" {
					_, err := runClient(t, command, client.file, source, "http://payments/")
					if err == nil || !unknownHost.MatchString(err.Error()) {
						t.Errorf("%s without the guide's line: got %v, want a failed DNS lookup", command, err)
					}
					source = replaceableLine.ReplaceAllLiteralString(source, line)
				}
				if got, err := runClient(t, command, client.file, source, "http://payments/"); got != proxied {
					t.Errorf("%s: got %q, want %q: %v", command, got, proxied, err)
				}
			}
		})
	}
}

// unknownHost matches the errors of the clients that try to resolve the name of a service.
var unknownHost = regexp.MustCompile(`lookup payments|getaddrinfo|gaierror|UnknownHostException`)

// The variables for Java and Node.js must not break the other calls of an application.
func TestHTTPClientsStillReachOtherHosts(t *testing.T) {
	startPayments(t)
	const otherHost = "192.0.2.1"
	mustRun(t, "ip", "address", "add", otherHost+"/32", "dev", "lo")
	t.Cleanup(func() { _ = exec.Command("ip", "address", "del", otherHost+"/32", "dev", "lo").Run() })

	local, plain, secure := newServer(t, "127.0.0.1"), newServer(t, otherHost), newServer(t, otherHost)
	caFile := filepath.Join(t.TempDir(), "ca.crt")
	secure.TLS = &tls.Config{Certificates: []tls.Certificate{selfSigned(t, otherHost, caFile)}}
	local.Start()
	plain.Start()
	secure.StartTLS()
	store := caFile + ".p12"
	mustRun(t, "keytool", "-importcert", "-noprompt", "-file", caFile, "-keystore", store, "-storepass", "secret")
	t.Setenv("JAVA_TOOL_OPTIONS", "-Djavax.net.ssl.trustStore="+store+" -Djavax.net.ssl.trustStorePassword=secret")
	t.Setenv("NODE_EXTRA_CA_CERTS", caFile)

	for _, test := range []struct{ name, variable, url string }{
		{"localhost", "", local.URL},
		{"no_proxy", "no_proxy=" + otherHost, plain.URL},
		{"HTTPS", "", secure.URL},
		{"HTTPS with https_proxy", "https_proxy=company:3128", secure.URL},
		{"HTTPS with a proxy on the network", "MUSTER_PROXY_LISTEN=0.0.0.0:0", secure.URL},
	} {
		t.Run(test.name, func(t *testing.T) {
			if name, value, ok := strings.Cut(test.variable, "="); ok {
				t.Setenv(name, value)
			}
			for _, client := range []httpClient{{"fetch.mjs", node}, {"Standard.java", java}} {
				for _, command := range client.commands {
					got, err := runClient(t, command, client.file, readClient(t, client.file), test.url)
					if got != direct {
						t.Errorf("%s: got %q, want %q: %v", command, got, direct, err)
					}
				}
			}
		})
	}
}

// readClientTable returns the line that each client needs according to the guide, or "" for none.
func readClientTable(t *testing.T) map[string]string {
	t.Helper()
	guide, err := os.ReadFile("../../docs/guides/proxy.md")
	must(t, err)
	_, rows, _ := strings.Cut(string(guide), "| what it needs |\n| --- | --- | --- |\n")
	rows, _, _ = strings.Cut(rows, "\n\n")
	format := regexp.MustCompile("^\\| (.+) \\| .+ \\| (?:nothing|`(.+)`.*) \\|$")
	table := map[string]string{}
	for row := range strings.SplitSeq(rows, "\n") {
		cells := format.FindStringSubmatch(row)
		if cells == nil {
			t.Fatalf("the row %q has neither a line of code nor the word nothing", row)
		}
		table[cells[1]] = cells[2]
	}
	return table
}

func readClient(t *testing.T, file string) string {
	t.Helper()
	source, err := os.ReadFile(filepath.Join("testdata/clients", file))
	must(t, err)
	return string(source)
}

// runClient runs a program under muster run --proxy, and returns what it has printed.
func runClient(t *testing.T, runner, file, source, url string) (string, error) {
	t.Helper()
	argv := append(strings.Fields(runner), file, url)
	requireTool(t, argv[0])
	c := command(t, testcluster.Binary(t), append([]string{"run", "shop", "--proxy", "--"}, argv...)...)
	c.Dir = t.TempDir()
	must(t, os.WriteFile(filepath.Join(c.Dir, file), []byte(source), 0o600))
	if program, _ := exec.LookPath(argv[0]); strings.HasPrefix(argv[0], "node") { // see install-tools.sh
		modules := filepath.Join(filepath.Dir(program), "../node_modules")
		must(t, os.Symlink(modules, filepath.Join(c.Dir, "node_modules")))
	}
	c.Env = append(os.Environ(), "DOTNET_CLI_HOME="+c.Dir, "XDG_DATA_HOME="+c.Dir, "DOTNET_NOLOGO=1",
		"DOTNET_CLI_TELEMETRY_OPTOUT=1", "DOTNET_SYSTEM_GLOBALIZATION_INVARIANT=1")
	var stderr testutil.LogBuffer
	c.Stderr = &stderr
	output, err := c.Output()
	if err != nil {
		err = fmt.Errorf("%w\n%s", err, &stderr)
	}
	return strings.TrimSpace(string(output)), err
}

// startPayments starts muster dev with an instance of payments, and removes the proxy settings of
// this machine from the environment.
func startPayments(t *testing.T) {
	t.Helper()
	for _, name := range []string{"https_proxy", "HTTPS_PROXY", "no_proxy", "NO_PROXY", "NODE_USE_ENV_PROXY"} {
		t.Setenv(name, "") // restores the variable after the test
		must(t, os.Unsetenv(name))
	}
	startDev(t)
	server := newServer(t, "127.0.0.1")
	server.Start()
	must(t, newClient(t, devAPI).Agent().ServiceRegister(&consul.AgentServiceRegistration{
		Name: "payments", Port: server.Listener.Addr().(*net.TCPAddr).Port,
	}))
}

// newServer returns a server for [reportPath] that is not started yet.
func newServer(t *testing.T, host string) *httptest.Server {
	t.Helper()
	listener, err := net.Listen("tcp", host+":0")
	must(t, err)
	server := &httptest.Server{Listener: listener, Config: &http.Server{Handler: http.HandlerFunc(reportPath)}}
	t.Cleanup(server.Close)
	return server
}

// reportPath tells an HTTP or a WebSocket client whether the proxy has handled its request.
func reportPath(w http.ResponseWriter, r *http.Request) {
	path := direct
	if strings.Contains(r.Header.Get("Via"), "muster") {
		path = proxied
	}
	if r.Header.Get("Upgrade") == "websocket" {
		websocket.Server{Handler: func(conn *websocket.Conn) { _, _ = io.WriteString(conn, path) }}.ServeHTTP(w, r)
		return
	}
	_, _ = io.WriteString(w, path)
}

// selfSigned returns a certificate for an IP address, and also writes it to a file.
func selfSigned(t *testing.T, ip, file string) tls.Certificate {
	t.Helper()
	public, private, err := ed25519.GenerateKey(rand.Reader)
	must(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: ip}, IPAddresses: []net.IP{net.ParseIP(ip)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, public, private)
	must(t, err)
	must(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: private}
}

func debianJars(names ...string) string {
	return "/usr/share/java/" + strings.Join(names, ".jar:/usr/share/java/") + ".jar"
}

func mustRun(t *testing.T, tool string, args ...string) {
	t.Helper()
	if output, err := exec.CommandContext(t.Context(), tool, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", tool, err, output)
	}
}
