//go:build unix

package mesh

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/musterhq/muster/lb"
)

// BenchmarkCall compares the CPU time of calls through the mesh with that of net/http alone, with the default options
// and without an SDK of OpenTelemetry. Both call three instances over loopback. The instances run in this process, so
// their time is included. The two clients alternate, so that other work on the machine affects both alike.
func BenchmarkCall(b *testing.B) {
	s := newTestService(b)
	var urls []string
	for range 3 {
		urls = append(urls, s.serve(func(w http.ResponseWriter, r *http.Request) {
			_, _ = io.Copy(io.Discard, r.Body)
			_, _ = io.WriteString(w, "ok")
		}).URL+"/charge")
	}
	plain, mesh := defaultBase(), NewTransport(lb.Local(s.registry))
	defer plain.CloseIdleConnections()
	defer mesh.Close()
	for _, method := range []string{"GET", "POST"} {
		for _, callers := range []int{1, 16} {
			b.Run(fmt.Sprintf("%s/callers=%d", method, callers), func(b *testing.B) {
				var plainTime, meshTime time.Duration
				for b.Loop() {
					plainTime += measureCalls(b, plain, callers, method, urls...)
					meshTime += measureCalls(b, mesh, callers, method, "http://payments/charge")
				}
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(float64(plainTime)/float64(b.N*batch), "plain-cpu-ns/call")
				b.ReportMetric(float64(meshTime)/float64(b.N*batch), "mesh-cpu-ns/call")
				b.ReportMetric(float64(meshTime)/float64(plainTime), "mesh/plain")
			})
		}
	}
}

// BenchmarkReports compares the CPU time of calls that are counted for the reports to the registry with that of calls
// that are not.
func BenchmarkReports(b *testing.B) {
	s := newTestService(b)
	for range 3 {
		s.serve(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, "ok") })
	}
	with, _ := s.reportingTransport()
	without := NewTransport(lb.Local(s.registry))
	defer without.Close()
	for _, callers := range []int{1, 16} {
		b.Run(fmt.Sprintf("callers=%d", callers), func(b *testing.B) {
			var withTime, withoutTime time.Duration
			for b.Loop() {
				withoutTime += measureCalls(b, without, callers, "GET", "http://payments/charge")
				withTime += measureCalls(b, with, callers, "GET", "http://payments/charge")
			}
			b.ReportMetric(0, "ns/op")
			b.ReportMetric(float64(withTime)/float64(b.N*batch), "cpu-ns/call")
			b.ReportMetric(float64(withTime)/float64(withoutTime), "with/without")
		})
	}
}

// batch is the number of calls in one sample.
const batch = 3200

// measureCalls returns the CPU time of the process for a batch of calls with a deadline.
func measureCalls(b *testing.B, transport http.RoundTripper, callers int, method string, urls ...string) time.Duration {
	client, before := &http.Client{Transport: transport}, cpuTime(b)
	step{Times: callers, Parallel: true}.repeat(func(int) {
		for i := range batch / callers {
			var body io.Reader
			if method == "POST" {
				body = strings.NewReader(`{"amount":10}`)
			}
			ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
			req, _ := http.NewRequestWithContext(ctx, method, urls[i%len(urls)], body)
			if r, err := client.Do(req); err != nil {
				b.Error(err)
			} else {
				_, _ = io.Copy(io.Discard, r.Body)
				r.Body.Close()
			}
			cancel()
		}
	})
	return cpuTime(b) - before
}

func cpuTime(b *testing.B) time.Duration {
	var u syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &u); err != nil {
		b.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

// BenchmarkHandler compares a wrapped handler with a plain one.
func BenchmarkHandler(b *testing.B) {
	plain := http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(http.StatusNoContent) })
	for name, h := range map[string]http.Handler{"plain": plain, "mesh": Handler(plain)} {
		b.Run(name, func(b *testing.B) {
			b.ReportAllocs()
			r, _ := http.NewRequest("GET", "http://payments/", nil)
			w := &discardWriter{header: http.Header{}}
			for b.Loop() {
				clear(w.header)
				h.ServeHTTP(w, r)
			}
		})
	}
}

type discardWriter struct{ header http.Header }

func (w *discardWriter) Header() http.Header         { return w.header }
func (w *discardWriter) Write(p []byte) (int, error) { return len(p), nil }
func (w *discardWriter) WriteHeader(int)             {}
