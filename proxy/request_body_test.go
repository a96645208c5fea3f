package proxy

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"pgregory.net/rapid"
)

func echoBody(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	_, _ = w.Write(body)
}

func TestOnlySmallBodiesOfIdempotentRequestsAreRetried(t *testing.T) {
	for _, test := range []struct {
		method, key string
		length      int
		retried     bool
	}{
		{http.MethodPut, "", 10, true},
		{http.MethodPut, "", maxKeptBody, true},
		{http.MethodPut, "", maxKeptBody + 1, false},
		{http.MethodPost, "", 10, false},
		{http.MethodPost, "k1", 10, true},
	} {
		t.Run(fmt.Sprint(test), func(t *testing.T) {
			f := newFixture(t)
			handler := failOnce(echoBody)
			f.instance("p1", handler)
			f.instance("p2", handler)
			body := strings.Repeat("x", test.length)
			r := f.request(test.method, "http://payments/", strings.NewReader(body))
			if test.key != "" {
				r.Header.Set("Idempotency-Key", test.key)
			}
			if got := f.do(r); test.retried {
				got.want(body)
			} else if got.StatusCode != http.StatusServiceUnavailable || got.Header.Get("Proxy-Status") != "" {
				t.Errorf("got %s with %v, want the 503 of the instance", got.Status, got.Header)
			}
		})
	}
}

// However a body of unknown length arrives, it is passed on unchanged, and is kept if it is small and fast.
func TestBodyOfUnknownLength(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		sizes := rapid.SliceOfN(rapid.SampledFrom([]int{1, 511, 513, maxKeptBody / 2, maxKeptBody}), 0, 4).
			Draw(t, "sizes")
		interval := rapid.SampledFrom([]time.Duration{0, 3 * time.Millisecond, time.Hour}).Draw(t, "interval")
		broken := rapid.Bool().Draw(t, "broken")
		rapid.SyncTest(t, func(t *rapid.T) {
			var want strings.Builder
			reader, writer := io.Pipe()
			for n, size := range sizes {
				want.WriteString(strings.Repeat(fmt.Sprint(n), size))
			}
			go func() {
				for n, size := range sizes {
					_, _ = io.WriteString(writer, strings.Repeat(fmt.Sprint(n), size))
					time.Sleep(interval)
				}
				writer.CloseWithError(map[bool]error{true: io.ErrUnexpectedEOF}[broken])
			}()
			r, start := &http.Request{Body: reader, ContentLength: -1}, time.Now()
			err := prepareBody(r)
			if time.Since(start) > bodyWait {
				t.Errorf("waited %s, want at most %s", time.Since(start), bodyWait)
			}
			var got []byte
			if err == nil {
				got, err = io.ReadAll(r.Body)
			}
			synctest.Wait()
			kept := !broken && want.Len() <= maxKeptBody && time.Duration(len(sizes))*interval < bodyWait
			if broken != errors.Is(err, errRequestBody) || (!broken && string(got) != want.String()) ||
				kept != (r.GetBody != nil) {
				t.Errorf("got %d bytes, the error %v and kept = %t; want %d bytes and %t", len(got), err,
					r.GetBody != nil, want.Len(), kept)
			}
		})
	})
}

// net/http writes the trailers when a read reaches the end of the body.
// A concurrent read of that map would crash the process.
func TestBodyWithTrailersIsNotReadInTheBackground(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		body := strings.NewReader("small")
		must(t, prepareBody(&http.Request{
			Body: io.NopCloser(body), ContentLength: -1, Trailer: http.Header{"Checksum": nil},
		}))
		if synctest.Wait(); body.Len() < len("small") {
			t.Error("the body was read")
		}
	})
}

func TestRequestAndResponseAreStreamedAtTheSameTime(t *testing.T) {
	f := newFixture(t)
	f.instance("p1", func(w http.ResponseWriter, r *http.Request) {
		control := http.NewResponseController(w)
		_ = control.EnableFullDuplex()
		for buffer := make([]byte, 1); ; _ = control.Flush() {
			if _, err := io.ReadFull(r.Body, buffer); err != nil {
				return
			}
			_, _ = w.Write(buffer)
		}
	})
	conn := dial(t, f.address).send("POST / HTTP/1.1\r\nHost: payments\r\nTransfer-Encoding: chunked\r\n\r\n1\r\na\r\n")
	response := conn.response()
	expect(t, response.Body, "a")
	conn.send("1\r\nb\r\n")
	expect(t, response.Body, "b")
	conn.send("0\r\n\r\n")
	f.read(response).want("")
}

func TestConnectionIsReusedAfterALargeBody(t *testing.T) {
	f := newFixture(t)
	f.instance("p1", echoBody)
	conn, body := dial(t, f.address), strings.Repeat("x", maxKeptBody+1)
	for range 2 {
		f.read(conn.send(fmt.Sprintf("POST / HTTP/1.1\r\nHost: payments\r\nContent-Length: %d\r\n\r\n%s", len(body),
			body)).response()).want(body)
	}
}

func TestErrorDoesNotWaitForTheBody(t *testing.T) {
	f := newFixture(t)
	f.register("payments", "dead", closedPort)
	const request = "POST / HTTP/1.1\r\nHost: %s\r\nContent-Length: 100000\r\n\r\nbeginning"
	f.read(dial(t, f.address).send(fmt.Sprintf(request, "orders")).response()).
		wantError(http.StatusServiceUnavailable, "destination_not_found", "orders")
	f.read(dial(t, f.address).send(fmt.Sprintf(request, "payments")).response()).
		wantError(http.StatusBadGateway, "connection_refused", "dead")
}

func TestInstanceRespondsToExpect(t *testing.T) {
	f := newFixture(t)
	f.instance("p1", func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/refuse" {
			w.WriteHeader(http.StatusForbidden)
			return
		}
		echoBody(w, r)
	})
	const request = "PUT %s HTTP/1.1\r\nHost: payments\r\nExpect: 100-continue\r\nContent-Length: 2\r\n\r\n"
	if got := dial(t, f.address).send(fmt.Sprintf(request, "/refuse")).
		response(); got.StatusCode != http.StatusForbidden {
		t.Errorf("got %s, want 403 without the permission to send the body", got.Status)
	}
	conn := dial(t, f.address).send(fmt.Sprintf(request, "/accept"))
	expect(t, conn.reader, "HTTP/1.1 100 Continue\r\n\r\n")
	f.read(conn.send("ab").response()).want("ab")
}

func TestMalformedBodyReachesNoInstance(t *testing.T) {
	f := newFixture(t)
	f.instance("p1", func(http.ResponseWriter, *http.Request) { t.Error("the instance was called") })
	conn := dial(t, f.address).send("POST / HTTP/1.1\r\nHost: payments\r\nContent-Length: 10\r\n\r\nhalf")
	must(t, conn.conn.CloseWrite())
	f.read(conn.response()).wantError(http.StatusBadGateway, "http_request_error", "unexpected EOF")
}
