// Package otlp provides a trace collector for tests. It receives spans over OTLP on the loopback
// interface and stores them in memory.
package otlp

import (
	"context"
	"encoding/hex"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	collector "go.opentelemetry.io/proto/otlp/collector/trace/v1"
	common "go.opentelemetry.io/proto/otlp/common/v1"
	trace "go.opentelemetry.io/proto/otlp/trace/v1"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

// Span is a span that was received.
type Span struct {
	Service, Instance     string // service.name and service.instance.id of the resource
	TraceID, ID, ParentID string // in hex; a root has no ParentID
	Name                  string
	Kind                  string // such as "server", "client" or "internal"
	Start, End            time.Time
	Attributes            map[string]string
	Failed                bool   // the status is error
	Message               string // of the status
}

// Receiver accepts http/protobuf and gRPC at one address. Its methods are safe for concurrent use.
type Receiver struct {
	URL string

	mu    sync.Mutex
	spans []Span
}

// Start returns a receiver that runs until the end of the test.
func Start(t testing.TB) *Receiver {
	r := &Receiver{}
	rpc := grpc.NewServer()
	collector.RegisterTraceServiceServer(rpc, traceService{receiver: r})
	mux := http.NewServeMux()
	mux.HandleFunc("POST /v1/traces", r.serveHTTP)
	mux.Handle("/", rpc)
	server := httptest.NewUnstartedServer(mux)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetHTTP1(true)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	t.Cleanup(func() {
		server.CloseClientConnections()
		server.Close()
		rpc.Stop()
	})
	r.URL = server.URL
	return r
}

// Env returns the variables with which a process exports here, 50 ms after a span has ended.
func (r *Receiver) Env() []string {
	return []string{"OTEL_EXPORTER_OTLP_ENDPOINT=" + r.URL, "OTEL_BSP_SCHEDULE_DELAY=50"}
}

// Spans returns all spans so far, in the order of their starts.
func (r *Receiver) Spans() []Span {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.SortedStableFunc(slices.Values(r.spans), func(a, b Span) int { return a.Start.Compare(b.Start) })
}

// Trace returns the spans of one trace so far, in the order of their starts.
func (r *Receiver) Trace(id string) []Span {
	return slices.DeleteFunc(r.Spans(), func(s Span) bool { return s.TraceID != id })
}

// Connected reports whether the spans are one tree: exactly one of them has no parent among the others.
func Connected(spans []Span) bool {
	roots := 0
	for _, s := range spans {
		if !slices.ContainsFunc(spans, func(parent Span) bool {
			return parent.TraceID == s.TraceID && parent.ID == s.ParentID
		}) {
			roots++
		}
	}
	return roots == 1
}

func (r *Receiver) serveHTTP(w http.ResponseWriter, request *http.Request) {
	var export collector.ExportTraceServiceRequest
	body, err := io.ReadAll(request.Body)
	if err == nil {
		err = proto.Unmarshal(body, &export)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	r.add(&export)
	w.Header().Set("Content-Type", "application/x-protobuf")
}

type traceService struct {
	collector.UnimplementedTraceServiceServer
	receiver *Receiver
}

func (s traceService) Export(
	_ context.Context, export *collector.ExportTraceServiceRequest,
) (*collector.ExportTraceServiceResponse, error) {
	s.receiver.add(export)
	return &collector.ExportTraceServiceResponse{}, nil
}

func (r *Receiver) add(export *collector.ExportTraceServiceRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, source := range export.GetResourceSpans() {
		resource := stringValues(source.GetResource().GetAttributes())
		for _, scope := range source.GetScopeSpans() {
			for _, s := range scope.GetSpans() {
				r.spans = append(r.spans, Span{
					Service:    resource["service.name"],
					Instance:   resource["service.instance.id"],
					TraceID:    hex.EncodeToString(s.GetTraceId()),
					ID:         hex.EncodeToString(s.GetSpanId()),
					ParentID:   hex.EncodeToString(s.GetParentSpanId()),
					Name:       s.GetName(),
					Kind:       strings.ToLower(strings.TrimPrefix(s.GetKind().String(), "SPAN_KIND_")),
					Start:      time.Unix(0, int64(s.GetStartTimeUnixNano())),
					End:        time.Unix(0, int64(s.GetEndTimeUnixNano())),
					Attributes: stringValues(s.GetAttributes()),
					Failed:     s.GetStatus().GetCode() == trace.Status_STATUS_CODE_ERROR,
					Message:    s.GetStatus().GetMessage(),
				})
			}
		}
	}
}

func stringValues(attributes []*common.KeyValue) map[string]string {
	byKey := map[string]string{}
	for _, a := range attributes {
		switch value := a.GetValue().GetValue().(type) {
		case *common.AnyValue_StringValue:
			byKey[a.GetKey()] = value.StringValue
		case *common.AnyValue_IntValue:
			byKey[a.GetKey()] = fmt.Sprint(value.IntValue)
		case *common.AnyValue_BoolValue:
			byKey[a.GetKey()] = fmt.Sprint(value.BoolValue)
		default:
			byKey[a.GetKey()] = a.GetValue().String()
		}
	}
	return byKey
}
