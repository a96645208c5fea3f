package proxy

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"go.opentelemetry.io/otel/attribute"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
)

// expectations are the headers with which each test of an early response runs.
var expectations = map[string]string{
	"without Expect": "",
	"with Expect":    "Expect: 100-continue\r\n",
}

// startUpload sends the headers of a request, and returns when the instance has them.
func startUpload(t *testing.T, head string, configure ...func(*Config)) (caller, instance rawConn, body io.Reader) {
	t.Helper()
	f := newFixture(t, configure...)
	listener := listen(t, "127.0.0.1:0")
	f.register("payments", "p1", portOf(listener))
	caller = dial(t, f.address).send(head)

	must(t, listener.SetDeadline(time.Now().Add(waitLimit)))
	conn, err := listener.AcceptTCP()
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	must(t, conn.SetDeadline(time.Now().Add(waitLimit)))
	instance = rawConn{t, conn, bufio.NewReader(conn)}
	request, err := http.ReadRequest(instance.reader)
	must(t, err)
	return caller, instance, request.Body
}

// finalResponse reads the headers of a response, and skips a status 100 before it.
func (c rawConn) finalResponse() *http.Response {
	c.Helper()
	if response := c.response(); response.StatusCode != http.StatusContinue {
		return response
	}
	return c.response()
}

func TestEarlyResponseDoesNotWaitForTheCaller(t *testing.T) {
	for name, expectation := range expectations {
		t.Run(name, func(t *testing.T) {
			caller, instance, body := startUpload(t, postStart+expectation+chunksFollow)
			instance.send("HTTP/1.1 100 Continue\r\n\r\n")
			caller.send("1\r\na\r\n")
			expect(t, body, "a") // From now on, the proxy is blocked in a read of the request body.

			instance.send(okStart + "Trailer: Sum\r\n" + chunksFollow + "1\r\nx\r\n")
			response := caller.finalResponse()
			expect(t, response.Body, "x")

			instance.send("0\r\nSum: 1\r\n\r\n")
			if rest, err := io.ReadAll(response.Body); len(rest) > 0 || err != nil {
				t.Errorf("the response ends with %q and the error %v", rest, err)
			}
			if sum := response.Trailer.Get("Sum"); sum != "1" || !response.Close {
				t.Errorf("got the trailer %q and Close = %t, want 1 and true", sum, response.Close)
			}
			if rest := caller.rest(); rest != "" {
				t.Errorf("%q follows the response", rest)
			}
		})
	}
}

func TestErrorDoesNotWaitForTheCallerToContinueItsUpload(t *testing.T) {
	for name, expectation := range expectations {
		t.Run(name, func(t *testing.T) {
			caller, instance, body := startUpload(t, postStart+expectation+chunksFollow)
			instance.send("HTTP/1.1 100 Continue\r\n\r\n")
			caller.send("1\r\na\r\n")
			expect(t, body, "a")

			must(t, instance.conn.Close())
			if got := caller.finalResponse(); got.StatusCode != http.StatusBadGateway {
				t.Errorf("got %s, want status 502", got.Status)
			}
		})
	}
}

// An instance can accept an upload with its final status, and never send status 100.
func TestUploadBeginsAfterAnEarlyResponse(t *testing.T) {
	for name, expectation := range expectations {
		t.Run(name, func(t *testing.T) {
			caller, instance, body := startUpload(t, postStart+expectation+chunksFollow)
			instance.send(okStart + chunksFollow)
			response := caller.finalResponse()

			caller.send(helloChunks)
			expect(t, body, "hello")
			instance.send(helloChunks)
			if got, err := io.ReadAll(response.Body); string(got) != "hello" || err != nil {
				t.Errorf("read %q and the error %v, want hello", got, err)
			}
		})
	}
}

// A caller need not wait for status 100, and many read the response only after their upload.
func TestRefusedUploadIsDiscarded(t *testing.T) {
	body := strings.Repeat("x", 32<<20) // more than the kernel buffers
	length := fmt.Sprintf("Content-Length: %d\r\n\r\n", len(body))
	for name, expectation := range expectations {
		t.Run(name, func(t *testing.T) {
			caller, instance, _ := startUpload(t, postStart+expectation+length)
			instance.send("HTTP/1.1 403 Forbidden\r\n" + sizedBody("no"))
			must(t, instance.conn.Close())

			if got := caller.send(body).finalResponse(); got.StatusCode != http.StatusForbidden {
				t.Errorf("got %s, want status 403", got.Status)
			}
		})
	}
}

// The instance would execute such a request, but the caller could not get its response.
func TestNoRequestIsAcceptedAfterAnEarlyResponse(t *testing.T) {
	caller, instance, _ := startUpload(t, postStart+chunksFollow)
	instance.send(helloResponse)
	caller.response()
	caller.send(helloChunks)
	eventually(t, "the proxy has closed the connection", func() bool {
		_, err := io.WriteString(caller.conn, hiddenRequest)
		return err != nil && !errors.Is(err, os.ErrDeadlineExceeded)
	})
}

func TestEarlyResponseIsFramedForItsRequest(t *testing.T) {
	const (
		hostAndLength = "Host: payments\r\nContent-Length: 100000\r\n\r\n"
		post          = "POST / HTTP/1.1\r\n" + hostAndLength
		closing       = "Connection: close\r\n"
	)
	tests := map[string]struct{ request, response, want string }{
		"known length": {
			request:  post,
			response: helloResponse,
			want:     okStart + closing + sizedBody("hello"),
		},
		"unknown length": {
			request:  post,
			response: okStart + chunksFollow + helloChunks,
			want:     okStart + closing + chunksFollow + helloChunks,
		},
		"no content": {
			request:  post,
			response: "HTTP/1.1 204 No Content\r\n\r\n",
			want:     "HTTP/1.1 204 No Content\r\n" + closing + "\r\n",
		},
		"HEAD": {
			request:  "HEAD / HTTP/1.1\r\n" + hostAndLength,
			response: okStart + chunksFollow,
			want:     okStart + closing + "\r\n",
		},
		"HTTP/1.0": {
			request:  "POST / HTTP/1.0\r\n" + hostAndLength,
			response: okStart + chunksFollow + helloChunks,
			want:     "HTTP/1.0 200 OK\r\n" + closing + "\r\nhello",
		},
	}
	for name, test := range tests {
		t.Run(name, func(t *testing.T) {
			caller, instance, _ := startUpload(t, test.request)
			instance.send(test.response)
			if got := caller.rest(); got != test.want {
				t.Errorf("got %q, want %q", got, test.want)
			}
		})
	}
}

func TestSpanHasTheStatusOfAnEarlyResponse(t *testing.T) {
	spans := tracetest.NewSpanRecorder()
	caller, instance, _ := startUpload(t, postStart+chunksFollow, func(c *Config) {
		c.Tracers = sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(spans))
	})
	instance.send("HTTP/1.1 403 Forbidden\r\n" + sizedBody("no"))
	caller.response()
	caller.send(helloChunks)
	eventually(t, "the spans of the call and its try have ended", func() bool { return len(spans.Ended()) == 2 })

	got := spans.Started()[0].Attributes()
	if !slices.Contains(got, attribute.Int("http.response.status_code", http.StatusForbidden)) {
		t.Errorf("the server span has %v, want status 403", got)
	}
}
