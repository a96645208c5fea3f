package mesh

import (
	"bufio"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"
)

func serveHandler(t *testing.T, h http.Handler, opts ...Option) *httptest.Server {
	s := httptest.NewUnstartedServer(Handler(h, opts...))
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.Start()
	t.Cleanup(s.Close)
	return s
}

func TestServerSpanContinuesTrace(t *testing.T) {
	s := newTestService(t)
	provider, spans := newTracer(t)
	m := newMeter()
	mux := http.NewServeMux()
	mux.HandleFunc("GET /charge/{id}", func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(500) })
	server := serveHandler(t, mux, WithTracerProvider(provider), WithMeterProvider(m))
	s.register(server.Listener.Addr().String())
	r, err := s.client(WithTracerProvider(provider)).Get("http://payments/charge/7?of=1")
	checkResponse(t, r, err, 500, "")
	got := spans.GetSpans()
	if len(got) != 2 {
		t.Fatalf("%d spans, want 2", len(got))
	}
	serverSpan, clientSpan := got[0], got[1]
	if serverSpan.SpanKind != trace.SpanKindServer {
		serverSpan, clientSpan = clientSpan, serverSpan
	}
	if serverSpan.Parent.SpanID() != clientSpan.SpanContext.SpanID() || serverSpan.Name != "GET /charge/{id}" ||
		serverSpan.Status.Code != codes.Error {
		t.Errorf("got %+v, want a failed child of the client's span, named after the route", serverSpan)
	}
	checkAttributes(t, &serverSpan, map[attribute.Key]string{
		"http.request.method": "GET", "url.path": "/charge/7", "url.query": "of=REDACTED", "url.scheme": "http",
		"http.route": "/charge/{id}", "server.address": "payments", "client.address": "127.0.0.1",
		"network.peer.address": "127.0.0.1", "network.protocol.version": "1.1", "user_agent.original": "Go-http-client/1.1",
		"http.response.status_code": "500",
	})
	m.check(t, map[string]int64{
		"http.server.request.duration{http.request.method=GET,http.response.status_code=500,http.route=/charge/{id}," +
			"network.protocol.name=http,network.protocol.version=1.1,server.address=payments,url.scheme=http}": 1,
	})
}

func TestPanicIsRecordedAndContinues(t *testing.T) {
	provider, spans := newTracer(t)
	h := Handler(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { panic("oh") }), WithTracerProvider(provider))
	func() {
		defer func() {
			if r := recover(); r != "oh" {
				t.Errorf("recovered %v, want %q", r, "oh")
			}
		}()
		h.ServeHTTP(httptest.NewRecorder(), httptest.NewRequest("GET", "/", nil))
	}()
	if events := spans.GetSpans()[0].Events; len(events) != 1 || events[0].Name != "exception" {
		t.Errorf("got the events %+v, want an exception", events)
	}
}

func TestUpgradedConnection(t *testing.T) {
	server := serveHandler(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		c, _, err := w.(http.Hijacker).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer c.Close()
		fmt.Fprint(c, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
		line, _ := bufio.NewReader(c).ReadString('\n')
		fmt.Fprint(c, line)
	}))
	s := newTestService(t)
	s.register(server.Listener.Addr().String())
	tr := s.transport(WithStrategy("least-connections"))
	r, err := tr.RoundTrip(newRequest(t, "GET", "http://payments/", nil, "Connection", "Upgrade", "Upgrade", "echo"))
	if err != nil {
		t.Fatal(err)
	}
	defer r.Body.Close()
	fmt.Fprint(r.Body.(io.Writer), "hello\n")
	if line, err := bufio.NewReader(r.Body).ReadString('\n'); line != "hello\n" {
		t.Errorf("got %q, %v, want %q", line, err, "hello\n")
	}
	if _, err := r.Body.Read(make([]byte, 1)); err != io.EOF {
		t.Errorf("after the last line: %v, want %v", err, io.EOF)
	}
	if n := inFlight(tr); n != 1 {
		t.Errorf("%d calls in flight while the connection can be written", n)
	}
	r.Body.Close()
	checkNothingInFlight(t, tr)
}

func TestHandlerKeepsOptionalMethods(t *testing.T) {
	s := newTestService(t)
	notified := make(chan struct{})
	s.serve(Handler(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		closed := w.(interface{ CloseNotify() <-chan bool }).CloseNotify()
		_, _ = w.(io.StringWriter).WriteString("event")
		w.(http.Flusher).Flush()
		<-closed
		close(notified)
	})).ServeHTTP)
	r, err := s.client().Get("http://payments/")
	if err != nil {
		t.Fatal(err)
	}
	r.Body.Close()
	<-notified
}

// TestServerSeesMultipartForm: net/http removes the temporary files of the form that it finds in its own request.
func TestServerSeesMultipartForm(t *testing.T) {
	r := httptest.NewRequest("POST", "/", strings.NewReader("--x\r\nContent-Disposition: form-data; name=a\r\n\r\n1\r\n--x--\r\n"))
	r.Header.Set("Content-Type", "multipart/form-data; boundary=x")
	Handler(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) { r.FormValue("a") })).ServeHTTP(httptest.NewRecorder(), r)
	if r.MultipartForm == nil {
		t.Error("the request of the server has no form")
	}
}

// TestRejectionBeforeContinue: the server must not wait for the body, which the client sends only after 100 Continue.
func TestRejectionBeforeContinue(t *testing.T) {
	server := serveHandler(t, http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		w.WriteHeader(http.StatusUnauthorized)
		w.(http.Flusher).Flush()
	}))
	c := &http.Client{Transport: &http.Transport{ExpectContinueTimeout: time.Hour}, Timeout: 30 * time.Second}
	r, err := c.Do(newRequest(t, "PUT", server.URL, strings.NewReader("ten"), "Expect", "100-continue"))
	checkResponse(t, r, err, 401, "")
}
